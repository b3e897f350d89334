package capacity

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
)

// debounce delays a new plan, because nodes tend to change in bursts.
const debounce = 100 * time.Millisecond

// Controller maintains the CSIStorageCapacity objects of one driver.
type Controller struct {
	cfg      Config
	metrics  *controllerMetrics
	informer cache.SharedIndexInformer
	// storeSynced reports whether the store has the informer's initial list.
	storeSynced func() bool
	store       *store
	desired     desired
	backlog     *backlog
	access      *access
	changed     chan struct{}
	started     atomic.Bool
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
		cfg: cfg, store: newStore(), backlog: newBacklog(cfg), access: newAccess(cfg), metrics: newMetrics(),
		changed: make(chan struct{}, 1),
	}
	cfg.Classes.Informer()
	if c.informer, err = newInformer(cfg, c.access); err != nil {
		return nil, err
	}
	registration, err := c.informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    c.onObject,
		UpdateFunc: func(_, obj any) { c.onObject(obj) },
		DeleteFunc: c.onObjectDeleted,
	})
	if err != nil {
		return nil, fmt.Errorf("watching CSIStorageCapacity objects: %w", err)
	}
	c.storeSynced = registration.HasSynced
	if err := c.register(cfg.Registry); err != nil {
		return nil, fmt.Errorf("registering metrics of capacity: %w", err)
	}
	return c, nil
}

// Run maintains the objects until ctx ends, then waits for its workers and returns nil. Call it once, after
// acquiring the lease. It waits while it may not list the objects; see Config.Report.
func (c *Controller) Run(ctx context.Context) error {
	if c.started.Swap(true) {
		return errors.New("capacity: Run was called twice")
	}
	if c.unsupported != nil {
		return c.unsupported.run(ctx)
	}
	logger := klog.FromContext(ctx).WithName("capacity")
	ctx, cancel := context.WithCancel(klog.NewContext(ctx, logger))
	c.access.logger = logger
	queue := c.backlog.open()
	var parts sync.WaitGroup
	defer parts.Wait()
	defer queue.ShutDown()
	defer cancel()

	if !c.awaitOwner(ctx) {
		return nil
	}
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
		parts.Go(func() { c.worker(ctx, queue) })
	}
	logger.Info("Started", "driver", c.cfg.DriverName, "namespace", c.cfg.Namespace, "items", len(c.desired.all()), "pollInterval", c.cfg.PollInterval)
	<-ctx.Done()
	return nil
}

// awaitOwner retries Config.AwaitOwner. It returns false if ctx ends first.
func (c *Controller) awaitOwner(ctx context.Context) bool {
	if c.cfg.AwaitOwner == nil {
		return true
	}
	for reported := ""; ; {
		owner, err := c.cfg.AwaitOwner(ctx)
		if err == nil {
			c.cfg.Owner = owner
			if reported != "" {
				c.cfg.Report(nil)
			}
			return true
		}
		if err.Error() != reported {
			reported = err.Error()
			klog.FromContext(ctx).Error(err, "Cannot publish storage capacity")
			c.cfg.Report(err)
		}
		if !c.pause(ctx, c.access.max) {
			return false
		}
	}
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
				c.backlog.refresh(it)
			}
			continue
		}
		matches, known := matching[it.segment]
		if !known {
			matches = admits(it.segment.Labels())
			matching[it.segment] = matches
		}
		if matches {
			c.backlog.refresh(it)
		}
	}
}

func (c *Controller) triggerPlan() {
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

func (c *Controller) subscribe() (unsubscribe func(), err error) {
	fromSegments, err := c.cfg.Segments.Subscribe(c.triggerPlan)
	if err != nil {
		return nil, fmt.Errorf("watching the segments of the driver: %w", err)
	}
	classes := c.cfg.Classes.Informer()
	registration, err := classes.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: c.onClass,
		UpdateFunc: func(before, after any) {
			c.onClass(before)
			c.onClass(after)
		},
		DeleteFunc: c.onClass,
	})
	if err != nil {
		fromSegments()
		return nil, fmt.Errorf("watching storage classes: %w", err)
	}
	return func() {
		fromSegments()
		_ = classes.RemoveEventHandler(registration) // it fails for another informer's handler only
	}, nil
}

// firstPlan retries until there is a plan, and queues the obsolete objects. It returns false if ctx ends
// first.
func (c *Controller) firstPlan(ctx context.Context) bool {
	for !c.replan(ctx) {
		if !c.pause(ctx, c.cfg.RetryIntervalStart) {
			return false
		}
	}
	for it, count := range c.store.items() {
		if wanted, _ := c.desired.wants(it); !wanted || count > 1 {
			c.backlog.add(it)
		}
	}
	return true
}

// runPlanner replans after each change of segments or classes.
func (c *Controller) runPlanner(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.changed:
		}
		if !c.pause(ctx, debounce) {
			return
		}
		select {
		case <-c.changed: // this plan covers it
		default:
		}
		if !c.replan(ctx) {
			if !c.pause(ctx, c.cfg.RetryIntervalStart) {
				return
			}
			c.triggerPlan()
		}
	}
}

// pause returns false if ctx ends first.
func (c *Controller) pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-c.cfg.Clock.After(d):
		return true
	}
}

// replan computes the desired items and queues those that changed. If a lister fails, the old plan stays.
func (c *Controller) replan(ctx context.Context) bool {
	logger := klog.FromContext(ctx)
	var changed []item
	err := c.caught(logger, func() error {
		segments, err := c.cfg.Segments.Segments()
		if err != nil {
			return fmt.Errorf("finding the segments of the driver: %w", err)
		}
		classes, err := c.cfg.Classes.Lister().List(labels.Everything())
		if err != nil {
			return fmt.Errorf("listing storage classes: %w", err)
		}
		changed = c.desired.set(c.cfg.plan(classes, segments))
		return nil
	})
	if err != nil {
		logger.Error(err, "Cannot determine the desired CSIStorageCapacity objects, keeping the existing ones")
		return false
	}
	for _, it := range changed {
		c.backlog.drop(it)
		c.backlog.add(it)
	}
	if len(changed) > 0 {
		logger.V(2).Info("Segments or classes have changed", "changed", len(changed), "items", len(c.desired.all()))
	}
	return true
}
