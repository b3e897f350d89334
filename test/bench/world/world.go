// Package world has the setup code that the benchmarks share.
package world

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/ha-sidecar/ha-sidecar/test/kit/results"
)

// concurrency is the number of requests that a benchmark keeps in flight.
const concurrency = 32

// Within runs do in a temporary directory whose path is short enough for Unix sockets. It then
// copies the subdirectory "logs" to logs and removes the directory.
func Within(logs string, do func(dir string) error) error {
	dir, err := os.MkdirTemp("", "ha-bench-")
	if err != nil {
		return err
	}
	err = do(dir)
	return errors.Join(err, copyIfExists(filepath.Join(dir, "logs"), logs), os.RemoveAll(dir))
}

func copyIfExists(from, to string) error {
	if _, err := os.Stat(from); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return results.Copy(to, os.DirFS(from))
}

// Admin returns a protobuf client without a rate limit. An empty agent selects the default
// user agent.
func Admin(config *rest.Config, agent string) (kubernetes.Interface, error) {
	config = rest.CopyConfig(config)
	config.QPS, config.UserAgent = -1, agent
	config.ContentType = "application/vnd.kubernetes.protobuf"
	config.AcceptContentTypes = "application/vnd.kubernetes.protobuf,application/json"
	return kubernetes.NewForConfig(config)
}

// Each calls do concurrently for 0 to n-1, starting the calls in order.
func Each(n int, do func(i int) error) error {
	errs := make([]error, n)
	next := make(chan int)
	var wg sync.WaitGroup
	for range min(n, concurrency) {
		wg.Go(func() {
			for i := range next {
				errs[i] = do(i)
			}
		})
	}
	for i := range n {
		next <- i
	}
	close(next)
	wg.Wait()
	return errors.Join(errs...)
}

// Pause sleeps for d or until ctx is done.
func Pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// AwaitTimeout is how long Await waits.
const AwaitTimeout = 10 * time.Minute

// Await calls done every 100 ms until it returns true or an error.
func Await(ctx context.Context, what string, done func() (bool, error)) error {
	err := wait.PollUntilContextTimeout(ctx, 100*time.Millisecond, AwaitTimeout, true, func(context.Context) (bool, error) { return done() })
	if err != nil {
		return fmt.Errorf("waiting until %s: %w", what, err)
	}
	return nil
}

// DeleteLeases deletes the Leases of earlier runs, so that the next program need not
// wait for them to expire.
func DeleteLeases(ctx context.Context, client kubernetes.Interface, namespace string) error {
	if err := client.CoordinationV1().Leases(namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
		return fmt.Errorf("deleting old leases: %w", err)
	}
	return nil
}
