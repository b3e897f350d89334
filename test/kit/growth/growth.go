// Package growth measures how the cost of some work grows with its size.
package growth

import (
	"runtime"
	"syscall"
	"testing"
	"time"
)

// Factor is how much larger the second size is.
const Factor = 10

// Compare is a sub-benchmark that runs the work at a size, and at Factor times that. prepare returns the work for one
// size, and is not measured. The results are CPU times, which other programs on the machine hardly change.
func Compare(b *testing.B, name string, size int, prepare func(size int) (work func())) {
	b.Run(name, func(b *testing.B) {
		small := prepare(size)
		large := prepare(Factor * size)

		var smallCPU, largeCPU time.Duration
		for b.Loop() {
			// The same amount of work at both sizes, so that each pays for its own garbage.
			smallCPU += cpuOf(b, small, Factor) / Factor
			largeCPU += cpuOf(b, large, 1)
		}

		b.ReportMetric(0, "ns/op")
		b.ReportMetric(smallCPU.Seconds()*1000/float64(b.N), "ms-usual")
		b.ReportMetric(largeCPU.Seconds()*1000/float64(b.N), "ms-tenfold")
		b.ReportMetric(float64(largeCPU)/float64(smallCPU), "times")
	})
}

func cpuOf(b *testing.B, work func(), times int) time.Duration {
	runtime.GC()
	before := usedCPU(b)
	for range times {
		work()
	}
	return usedCPU(b) - before
}

func usedCPU(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
