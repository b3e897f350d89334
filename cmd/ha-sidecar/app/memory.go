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
)

// tuneMemory sets the targets of the garbage collector until ctx ends. GOMEMLIMIT and GOGC in
// the environment take precedence.
func tuneMemory(ctx context.Context) error {
	if _, err := memlimit.Set(memlimit.WithRatio(limitRatio)); err != nil {
		klog.FromContext(ctx).V(1).Info("The container's memory limit is unknown; set GOMEMLIMIT if there is one", "err", err)
	}
	live, current := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}, 100
	wait.UntilWithContext(ctx, func(context.Context) {
		metrics.Read(live)
		if percent := gcPercent(live[0].Value.Uint64()); percent != current && os.Getenv("GOGC") == "" {
			current = percent
			runtimedebug.SetGCPercent(percent)
		}
	}, time.Second)
	return nil
}

func gcPercent(liveBytes uint64) int {
	return max(minGCPercent, int(100*minHeadroom/max(liveBytes, minHeadroom)))
}
