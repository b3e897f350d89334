package app

import (
	"context"
	"os"
	runtimedebug "runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"k8s.io/klog/v2"
)

const (
	// limitRatio of the container's limit is for the Go runtime; the rest is for the program's code.
	limitRatio = 0.8
	// gcPercent is below Go's default of 100, which suits heaps of short-lived objects. This one is
	// nearly all caches.
	gcPercent = 50
)

// setMemoryTargets configures the garbage collector. GOMEMLIMIT and GOGC in the environment take
// precedence.
func setMemoryTargets(ctx context.Context) {
	if _, err := memlimit.Set(memlimit.WithRatio(limitRatio)); err != nil {
		klog.FromContext(ctx).V(1).Info("The container's memory limit is unknown; set GOMEMLIMIT if there is one", "err", err)
	}
	if os.Getenv("GOGC") == "" {
		runtimedebug.SetGCPercent(gcPercent)
	}
}
