package app

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-base/metrics"
	_ "k8s.io/component-base/metrics/prometheus/clientgo/leaderelection" // leader_election_master_status
	_ "k8s.io/component-base/metrics/prometheus/restclient"              // rest_client_*
	_ "k8s.io/component-base/metrics/prometheus/workqueue"               // workqueue_*
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/httpserver"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
)

// serve opens the HTTP endpoint. It runs first, so that probes are answered while the driver starts.
func (p *process) serve(group *runner.Group, ready ...httpserver.Check) error {
	info := metrics.NewGaugeVec(&metrics.GaugeOpts{
		Name: "ha_sidecar_build_info", Help: "Always 1; the labels identify the build.", StabilityLevel: metrics.ALPHA,
	}, []string{"version", "revision", "go_version"})
	if err := p.registry.Register(info); err != nil {
		return err
	}
	v := version.Get()
	info.WithLabelValues(v.Version, v.Revision, v.GoVersion).Set(1)

	if p.opts.endpoint() == "" {
		return nil
	}
	srv, err := httpserver.Listen(group.Context(), p.opts.endpoint())
	if err != nil {
		return err
	}

	alive := httpserver.Checks()
	srv.Handle("/healthz", alive)
	// The upstream manifests probe this path to see that the leader still renews its Lease. It is always healthy here,
	// because the process exits if it cannot renew.
	srv.Handle("/healthz/leader-election", alive)
	srv.Handle("/livez", alive)
	srv.Handle("/readyz", httpserver.Checks(ready...))
	srv.Handle(p.opts.MetricsPath, http.HandlerFunc(p.metrics))
	p.debug.register(srv)
	if p.opts.Profiles {
		registerProfiles(srv)
	}

	if err := srv.AlsoOnLoopback(group.Context()); err != nil {
		klog.FromContext(group.Context()).Error(err, "The debug pages and ha-sidecar status are not available")
	}
	group.Go("http", srv.Run)
	return nil
}

// caches runs the informers. They start before the election, so that a standby can lead at once.
type caches struct {
	// warm is true while all informers have synced and run.
	warm atomic.Bool
	// cold lists the unsynced kinds. It is nil until run starts.
	cold atomic.Pointer[func() []string]
	// quietDenials is true while awaitRights reports the missing rights, so that the informers need not.
	quietDenials atomic.Bool
}

// run runs the factory's informers and the extra ones, keyed by kind, until ctx ends and all have
// stopped.
func (c *caches) run(ctx context.Context, shared informers.SharedInformerFactory, extra map[string]cache.SharedIndexInformer) error {
	cold := func() []string { return unsynced(shared, extra) }
	c.cold.Store(&cold)

	var own sync.WaitGroup
	defer own.Wait()
	defer shared.Shutdown()
	ctx = klog.NewContext(ctx, withQuietDenials(klog.FromContext(ctx), &c.quietDenials))
	shared.StartWithContext(ctx)
	for _, inf := range extra {
		own.Go(func() { inf.RunWithContext(ctx) })
	}

	synced := true
	for _, inf := range extra {
		hasSynced := cache.WaitForCacheSync(ctx.Done(), inf.HasSynced)
		synced = synced && hasSynced
	}
	for _, ok := range shared.WaitForCacheSync(ctx.Done()) {
		synced = synced && ok
	}
	c.warm.Store(synced)

	<-ctx.Done()
	c.warm.Store(false)
	return nil
}

// unsynced lists the kinds that the informers have not read yet.
func unsynced(shared informers.SharedInformerFactory, extra map[string]cache.SharedIndexInformer) (kinds []string) {
	at := make(chan struct{})
	close(at) // do not wait

	for kind, synced := range shared.WaitForCacheSync(at) {
		if !synced {
			kinds = append(kinds, kind.Elem().Name())
		}
	}
	for kind, inf := range extra {
		if !inf.HasSynced() {
			kinds = append(kinds, kind)
		}
	}

	slices.Sort(kinds)
	return kinds
}

// ready is nil once every cache is warm.
func (c *caches) ready() error {
	if c.warm.Load() {
		return nil
	}

	var kinds []string
	if cold := c.cold.Load(); cold != nil {
		kinds = (*cold)()
	}
	return fmt.Errorf("caches are not synced: the API server is being read, or refuses a list (see the log): %s", strings.Join(kinds, ", "))
}
