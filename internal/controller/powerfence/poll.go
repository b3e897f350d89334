package powerfence

import (
	"context"
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
)

// poll calls ask for each machine for as long as list has it, with growing pauses, until ctx ends. It asks at once for one
// that is new to the list.
func poll[Machine comparable](ctx context.Context, c *Controller, list func() []Machine, ask func(context.Context, Machine)) {
	var wg sync.WaitGroup
	defer wg.Wait()

	slots := make(chan struct{}, offReads)
	keepAsking := func(machine Machine, stop <-chan struct{}) {
		for calls := 1; ; calls++ {
			slots <- struct{}{}
			// Recover logs the panic.
			_ = runner.Recover(klog.FromContext(ctx), c.metrics.panics, func() error {
				ask(ctx, machine)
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

	stops := map[Machine]chan struct{}{}
	c.repeat(ctx, tick, nil, func(context.Context) {
		listed := sets.New(list()...)
		for machine, stop := range stops {
			if !listed.Has(machine) {
				close(stop)
				delete(stops, machine)
			}
		}

		for machine := range listed.Difference(sets.KeySet(stops)) {
			stop := make(chan struct{})
			stops[machine] = stop
			wg.Go(func() { keepAsking(machine, stop) })
		}
	})
}
