package powerfence

import (
	"context"
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
)

// poll calls ask for each node for as long as list has it, with growing pauses, until ctx ends.
func (c *Controller) poll(ctx context.Context, list func() []string, ask func(ctx context.Context, node string)) {
	var wg sync.WaitGroup
	defer wg.Wait()

	slots := make(chan struct{}, offReads)
	keepAsking := func(node string, stop <-chan struct{}) {
		for calls := 1; ; calls++ {
			slots <- struct{}{}
			// Recover logs the panic.
			_ = runner.Recover(klog.FromContext(ctx), c.metrics.panics, func() error {
				ask(ctx, node)
				return nil
			})
			<-slots

			select {
			case <-ctx.Done():
				return
			case <-stop:
				return
			case <-c.cfg.Clock.After(backoff.Exponential(rereadMin, rereadMax, calls)):
			}
		}
	}

	stops := map[string]chan struct{}{}
	c.repeat(ctx, tick, nil, func(context.Context) {
		listed := sets.New(list()...)
		for node, stop := range stops {
			if !listed.Has(node) {
				close(stop)
				delete(stops, node)
			}
		}

		for node := range listed.Difference(sets.KeySet(stops)) {
			stop := make(chan struct{})
			stops[node] = stop
			wg.Go(func() { keepAsking(node, stop) })
		}
	})
}
