package capacity

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
)

// Controller maintains the CSIStorageCapacity objects of one driver.
type Controller struct {
	cfg      Config
	metrics  *controllerMetrics
	informer cache.SharedIndexInformer
	// storeSynced reports whether the store has the informer's initial list.
	storeSynced func() bool
	store       *store
	// desired has the items that should have an object.
	desired desired
	queue   *queue
	access  *access
	// changed signals that the segments or classes have changed, and so a new plan is needed.
	changed chan struct{}
	started atomic.Bool
	// unsupported, if set, replaces the controller for a driver without GET_CAPACITY.
	unsupported *unsupported
}

// New validates the config and returns a Controller. The caller starts the StorageClass informer afterwards.
func New(cfg Config) (*Controller, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}

	c := &Controller{
		cfg: cfg, store: newStore(), queue: newQueue(cfg), access: newAccess(cfg), metrics: newMetrics(),
		changed: make(chan struct{}, 1),
	}
	cfg.Classes.Informer() // This registers the informer, so that the caller's factory starts it.

	c.informer, err = newInformer(cfg, c.access)
	if err != nil {
		return nil, err
	}

	registration, err := c.informer.AddEventHandler(kube.OnChange(c.onObject))
	if err != nil {
		return nil, fmt.Errorf("watching CSIStorageCapacity objects: %w", err)
	}
	c.storeSynced = registration.HasSynced

	if err := c.metrics.set.Register(cfg.Registry, newCollector(c)); err != nil {
		return nil, fmt.Errorf("registering metrics of capacity: %w", err)
	}
	return c, nil
}

// Run maintains the objects until ctx ends, then waits for its workers and returns nil. Call it once, after
// acquiring the lease. It waits while it may not list the objects; see Config.Report.
func (c *Controller) Run(ctx context.Context) error {
	alreadyStarted := c.started.Swap(true)
	if alreadyStarted {
		return errors.New("capacity: Run was called twice")
	}

	if c.unsupported != nil {
		return c.unsupported.run(ctx)
	}

	logger := klog.FromContext(ctx).WithName("capacity")
	ctx, cancel := context.WithCancel(klog.NewContext(ctx, logger))
	c.access.logger = logger
	c.queue.Start()

	var parts sync.WaitGroup
	defer parts.Wait()
	defer c.queue.ShutDown()
	defer cancel()

	if !c.awaitOwner(ctx) {
		return nil
	}

	// With an incomplete cache, objects would seem obsolete and be deleted, or seem missing and be duplicated.
	parts.Go(func() { c.informer.RunWithContext(ctx) })
	if !cache.WaitForCacheSync(ctx.Done(), c.storeSynced, c.cfg.Classes.Informer().HasSynced, c.cfg.Segments.HasSynced) {
		return nil
	}

	unsubscribe, err := c.subscribe()
	if err != nil {
		return err
	}
	defer unsubscribe()

	if !c.firstPlan(ctx) {
		return nil
	}

	parts.Go(func() { c.runPlanner(ctx) })
	for range c.cfg.Threads {
		parts.Go(func() {
			for it := range c.queue.Items(ctx) {
				c.process(ctx, it)
			}
		})
	}

	logger.Info("Started", "driver", c.cfg.DriverName, "namespace", c.cfg.Namespace, "items", len(c.desired.all()), "pollInterval", c.cfg.PollInterval)
	<-ctx.Done()
	return nil
}

// Refresh updates the capacity after a volume was created or deleted. With an affinity it updates all classes
// in the matching segments, because classes share storage. Without one it updates the class in all segments.
// It never blocks, and has no effect outside Run.
func (c *Controller) Refresh(class string, affinity *v1.VolumeNodeAffinity) {
	placed := affinity != nil && affinity.Required != nil
	admits := topology.Matcher(affinity)
	matching := map[topology.Segment]bool{}

	for it := range c.desired.all() {
		if !placed || it.segment == (topology.Segment{}) {
			if it.class == class {
				c.queue.refresh(it)
			}
			continue
		}

		matches, known := matching[it.segment]
		if !known {
			matches = admits(it.segment.Labels())
			matching[it.segment] = matches
		}
		if matches {
			c.queue.refresh(it)
		}
	}
}
