package app

import (
	"bufio"
	"context"
	"fmt"
	"os"
	runtimedebug "runtime/debug"
	"runtime/metrics"
	"strings"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"golang.org/x/sys/unix"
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
	// startupPeriod is the time after which the startup code is no longer needed.
	startupPeriod = 30 * time.Second
)

// tuneMemory sets the targets of the garbage collector until ctx ends. GOMEMLIMIT and GOGC in
// the environment take precedence.
func tuneMemory(ctx context.Context) error {
	if _, err := memlimit.Set(memlimit.WithRatio(limitRatio)); err != nil {
		klog.FromContext(ctx).V(1).Info("The container's memory limit is unknown; set GOMEMLIMIT if there is one", "err", err)
	}
	defer dropStartupCodeLater(ctx).Stop()
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	var bursts burstDetector
	current := 100
	wait.UntilWithContext(ctx, func(context.Context) {
		metrics.Read(heap)
		if percent := gcPercent(heap[0].Value.Uint64()); percent != current && os.Getenv("GOGC") == "" {
			current = percent
			runtimedebug.SetGCPercent(percent)
		}
		// Go retains much of the memory that startup or a relist needed.
		if bursts.ended(heap[1].Value.Uint64(), heap[0].Value.Uint64()) {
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
	allocated, inBurst uint64
	secondsLeft        int
}

// ended ignores a burst that fits into the headroom, such as a sweep: it has not grown the heap, and
// a full collection takes seconds in a large cluster.
func (d *burstDetector) ended(allocated, live uint64) bool {
	if d.secondsLeft--; d.secondsLeft < 0 {
		d.inBurst = 0
	}
	if bytes := allocated - d.allocated; bytes >= burstBytes {
		d.secondsLeft, d.inBurst = quietSeconds, d.inBurst+bytes
	}
	d.allocated = allocated
	return d.secondsLeft == 0 && d.inBurst > live*minGCPercent/100
}

// dropStartupCodeLater calls dropStartupCode after startupPeriod.
func dropStartupCodeLater(ctx context.Context) *time.Timer {
	return time.AfterFunc(startupPeriod, func() {
		if err := dropStartupCode(); err != nil {
			klog.FromContext(ctx).V(2).Info("Failed to release the memory of the startup code", "err", err)
		}
	})
}

// dropStartupCode releases the pages of the binary's code and constants, most of which only startup
// needs. The kernel reloads those that are used again. This saves 8 to 25 MiB.
func dropStartupCode() error {
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return fmt.Errorf("finding the program: %w", err)
	}
	maps, err := os.Open("/proc/self/smaps")
	if err != nil {
		return fmt.Errorf("finding the program's code: %w", err)
	}
	defer func() { _ = maps.Close() }()
	var start, end uintptr
	readOnly := false
	for lines := bufio.NewScanner(maps); lines.Scan(); {
		line := lines.Text()
		if strings.HasSuffix(line, program) {
			var mode string
			_, err := fmt.Sscanf(line, "%x-%x %s", &start, &end, &mode)
			readOnly = err == nil && strings.HasPrefix(mode, "r-")
		}
		changed, ok := strings.CutPrefix(line, "Anonymous:")
		if !ok || !readOnly {
			continue
		}
		readOnly = false
		if strings.TrimSpace(changed) != "0 kB" {
			continue // the loader has written relocations there, which the file does not have
		}
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, start, end-start, unix.MADV_DONTNEED); errno != 0 {
			return fmt.Errorf("releasing the program's code: %w", errno)
		}
	}
	return nil
}
