package app

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

func TestHeadroomShrinksAsTheHeapGrows(t *testing.T) {
	for liveMiB, want := range map[uint64]int{0: 100, 16: 100, 32: 50, 80: 20, 4000: 20} {
		if got := gcPercent(liveMiB << 20); got != want {
			t.Errorf("gcPercent(%d MiB) = %d, want %d", liveMiB, got, want)
		}
	}
}

func TestLargeBurstEndsOnce(t *testing.T) {
	const live = 120 << 20 // the headroom holds one second of a burst, but not two
	var d burstDetector
	allocated := uint64(0)
	for second := range 150 {
		if allocated += 1 << 20; second == 30 || second == 35 || second == 70 || second == 100 {
			allocated += burstBytes
		}
		if got := d.ended(allocated, live); got != (second == 35+quietSeconds) {
			t.Errorf("second %d: ended is %v", second, got)
		}
	}
}

func TestDropStartupCode(t *testing.T) {
	before := fileMemory(t)
	if err := dropStartupCode(); err != nil {
		t.Fatal(err)
	}
	if after := fileMemory(t); after >= before {
		t.Errorf("%d KiB of files are in memory, and were %d before", after, before)
	}
}

// fileMemory is how much of the process's memory holds files, in KiB.
func fileMemory(t *testing.T) int {
	t.Helper()
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Fatal(err)
	}
	_, line, _ := strings.Cut(string(status), "RssFile:")
	size, err := strconv.Atoi(strings.Fields(line)[0])
	if err != nil {
		t.Fatal(err)
	}
	return size
}
