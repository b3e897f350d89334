package app

import (
	"context"
	"os"
	runtimedebug "runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"
)

const (
	// limitRatio of the container's limit is for the Go runtime; the rest is for the program's code.
	limitRatio = 0.8
	// minHeadroom keeps collections rare in a small cluster.
	minHeadroom = 16 << 20
	// minGCPercent is the headroom in a large one. Go's default of 100 suits heaps of
	// short-lived objects; this one is nearly all caches.
	minGCPercent = 20
	// A burst allocates burstBytes in a second, and has ended after quietSeconds with less.
	burstBytes, quietSeconds = 16 << 20, 15
)

// tuneMemory sets the targets of the garbage collector until ctx ends. GOMEMLIMIT and GOGC in
// the environment take precedence.
func tuneMemory(ctx context.Context) error {
	if _, err := memlimit.Set(memlimit.WithRatio(limitRatio)); err != nil {
		klog.FromContext(ctx).V(1).Info("The container's memory limit is unknown; set GOMEMLIMIT if there is one", "err", err)
	}
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	var bursts burstDetector
	current := 100
	wait.UntilWithContext(ctx, func(context.Context) {
		metrics.Read(heap)
		if percent := gcPercent(heap[0].Value.Uint64()); percent != current && os.Getenv("GOGC") == "" {
			current = percent
			runtimedebug.SetGCPercent(percent)
		}
		// Go keeps much of what a start or a new list of all objects has needed.
		if bursts.ended(heap[1].Value.Uint64()) {
			runtimedebug.FreeOSMemory()
		}
	}, time.Second)
	return nil
}

func gcPercent(liveBytes uint64) int {
	return max(minGCPercent, int(100*minHeadroom/max(liveBytes, minHeadroom)))
}

// burstDetector gets the total of allocated bytes each second.
type burstDetector struct {
	allocated   uint64
	secondsLeft int
}

func (d *burstDetector) ended(allocated uint64) bool {
	if d.secondsLeft--; allocated-d.allocated >= burstBytes {
		d.secondsLeft = quietSeconds
	}
	d.allocated = allocated
	return d.secondsLeft == 0
}
