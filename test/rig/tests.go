package rig

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"testing"

	"go.uber.org/goleak"
)

// RunTests implements TestMain for tests that share a rig, and returns the exit code. It calls begin with
// a context that signals cancel, runs the tests, calls end and checks for leaked goroutines.
func RunTests(ctx context.Context, m *testing.M, begin func(context.Context), end func(passed bool) error) (code int) {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	begin(ctx)
	code = m.Run()
	if err := end(code == 0); err != nil {
		fmt.Fprintf(os.Stderr, "--- FAIL: the shared world, after all tests: %v\n", err)
		code = 1
	}
	stop()
	http.DefaultClient.CloseIdleConnections()
	if code != 0 {
		return code // a failed test may have left anything behind
	}
	// klog never stops its flush daemon.
	if err := goleak.Find(goleak.IgnoreAnyFunction("k8s.io/klog/v2.(*flushDaemon).run.func1")); err != nil {
		fmt.Fprintf(os.Stderr, "--- FAIL: after all tests: %v\n", err)
		return 1
	}
	return 0
}
