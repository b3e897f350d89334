package health

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// Observe times the nodes' Leases and probes their ports until ctx ends. It writes nothing. A replica may call it once
// before it leads, so that Run need not wait for what the replica has seen already. ctx must last as long as Run.
func (m *Monitor) Observe(ctx context.Context) error {
	ctx = klog.NewContext(ctx, klog.FromContext(ctx).WithName("health"))
	if !cache.WaitForCacheSync(ctx.Done(), m.synced...) {
		return nil // ctx ended first.
	}

	onChange := kube.OnChange(func(before, after *coordinationv1.Lease) { m.leases.SyncAsStandby(cmp.Or(after, before).Name) })
	_, remove, err := kube.Handlers{m.cfg.LeaseInformer: onChange}.Add()
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("watching the nodes' Leases: %w", err)
	}

	var probes sync.WaitGroup
	defer probes.Wait()
	if err == nil {
		m.startProbes(ctx, &probes)
		m.standBy(ctx)
		remove()
	}

	<-ctx.Done()
	return nil
}

// standBy returns once Run has begun, or ctx has ended.
func (m *Monitor) standBy(ctx context.Context) {
	ticker := m.cfg.Clock.NewTicker(leaseCheckInterval)
	defer ticker.Stop()

	for m.leases.StandBy(m.cfg.Clock.Now()) {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C():
		}
	}
}

// startProbes starts the probes of the API server and of the kubelets, unless Observe or Run has done so.
func (m *Monitor) startProbes(ctx context.Context, wg *sync.WaitGroup) {
	m.probesStarted.Do(func() {
		wg.Go(func() { m.leases.Probe(ctx, m.cfg.Drivers.Name()) })
	})
}
