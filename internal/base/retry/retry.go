// Package retry retries the operations that a node agent cannot proceed without.
package retry

import (
	"context"
	"time"

	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
)

// Delay doubles from a quarter of a second after the first failure to ten seconds.
func Delay(failures int) time.Duration {
	return backoff.Exponential(250*time.Millisecond, 10*time.Second, failures)
}

// Until repeats op until it succeeds (true) or ctx ends (false), and logs message with each error.
func Until(ctx context.Context, c clock.Clock, message string, op func(context.Context) error) bool {
	for failures := 1; ctx.Err() == nil; failures++ {
		err := op(ctx)
		if err == nil || ctx.Err() != nil {
			return err == nil
		}
		klog.FromContext(ctx).Info(message, "failures", failures, "err", err)
		select {
		case <-ctx.Done():
		case <-c.After(Delay(failures)):
		}
	}
	return false
}
