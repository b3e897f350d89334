// Package backoff computes the delay before a retry.
package backoff

import (
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
)

// Exponential is the delay after a number of failures in a row: first after one failure, twice as
// long after each further one, and at most limit.
func Exponential(first, limit time.Duration, failures int) time.Duration {
	doublings := max(failures-1, 0)
	if first > limit>>doublings {
		return limit
	}
	return first << doublings
}

// Jitter changes d by up to a fifth either way, so that items that failed together are retried apart.
func Jitter(d time.Duration) time.Duration { return wait.Jitter(d-d/5, 0.5) }
