package attach

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
)

// Controller attaches and detaches the volumes of one driver.
type Controller struct {
	cfg       Config
	finalizer string
	ledger    *ledger
	metrics   *controllerMetrics

	queues queues

	vaInformer, pvInformer, csiNodeInformer, nodeInformer cache.SharedIndexInformer

	pvs      corelisters.PersistentVolumeLister
	nodes    corelisters.NodeLister
	csiNodes storagelisters.CSINodeLister

	orphans        orphanTracker
	manualDetaches manualDetaches
	// leftFailedNode has the handles of the volumes that recently left a failed node, and are expected on another.
	leftFailedNode *utilcache.Expiring

	// listFailure limits how often the event about a failing ListVolumes is repeated.
	listFailure events.Dedup[struct{}, struct{}]
	// suspects carries VolumeAttachments to which another attacher may have added our finalizer.
	suspects chan *storagev1.VolumeAttachment
	started  atomic.Bool
	drain    drain
	// rebuilt is closed once the ledger is in sync with the API, and stopped once Run has returned.
	rebuilt, stopped chan struct{}
}

// New validates the config and returns a Controller. The caller then starts the informer factory.
func New(cfg Config) (*Controller, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}

	core := cfg.Informers.Core().V1()
	storage := cfg.Informers.Storage().V1()
	c := &Controller{
		cfg:             cfg,
		finalizer:       FinalizerName(cfg.DriverName),
		metrics:         newMetrics(),
		queues:          newQueues(cfg.Clock),
		vaInformer:      storage.VolumeAttachments().Informer(),
		pvInformer:      core.PersistentVolumes().Informer(),
		csiNodeInformer: storage.CSINodes().Informer(),
		nodeInformer:    core.Nodes().Informer(),
		pvs:             core.PersistentVolumes().Lister(),
		nodes:           core.Nodes().Lister(),
		csiNodes:        storage.CSINodes().Lister(),
		leftFailedNode:  utilcache.NewExpiringWithClock(cfg.Clock),
		suspects:        make(chan *storagev1.VolumeAttachment, 1),
		rebuilt:         make(chan struct{}),
		stopped:         make(chan struct{}),
	}
	c.ledger = newLedger(cfg.DriverName, cfg.Clock.Now)
	c.ledger.grace = min(cfg.HoldOff, graceMax)

	if err := c.metrics.set.Register(cfg.Registry, newCollector(c)); err != nil {
		return nil, fmt.Errorf("registering metrics of attach: %w", err)
	}
	return c, nil
}

// Run attaches and detaches until Drain is called or ctx ends, then waits for its workers and all CSI
// calls. Call it once, after acquiring the lease.
//
// Cancelling ctx leaves the calls in flight uncertain, so cancel it only if the lease is lost or a drain
// takes too long. Run then returns nil. If it detects another attacher for the driver, it drains and
// returns an error.
func (c *Controller) Run(ctx context.Context) error {
	startedBefore := c.started.Swap(true)
	if startedBefore {
		return errors.New("attach: Run was called twice")
	}
	defer close(c.stopped)

	ctx = klog.NewContext(ctx, klog.FromContext(ctx).WithName("attach"))
	for _, q := range c.queues.all() {
		q.Start()
	}
	defer c.queues.shutDown()

	// intake also ends with Drain. The workers get ctx, so that they can still write the results of their calls.
	intake, stop := c.drain.intake(ctx)
	defer stop()
	began := c.cfg.Clock.Now()

	if !cache.WaitForCacheSync(intake.Done(), c.vaInformer.HasSynced, c.pvInformer.HasSynced, c.csiNodeInformer.HasSynced, c.nodeInformer.HasSynced) {
		return nil
	}
	unsubscribe, err := c.rebuild(intake, began)
	if err != nil {
		return err
	}
	defer unsubscribe()
	if intake.Err() != nil {
		return nil
	}
	close(c.rebuilt)

	var workers sync.WaitGroup
	for _, q := range c.queues.all() {
		for range c.cfg.Workers {
			workers.Go(func() { c.worker(ctx, q) })
		}
	}
	workers.Go(func() { c.logBacklog(intake) })
	workers.Go(func() { c.compare(intake) })
	workers.Go(func() { c.resync(intake) })
	klog.FromContext(ctx).Info("Started", "driver", c.cfg.DriverName, "workers", c.cfg.Workers, "trivial", c.cfg.Trivial)

	// This blocks until ctx ends, Drain is called, or another attacher is detected.
	foreign := c.awaitForeignAttacher(intake)
	c.Drain()
	c.queues.shutDown()
	workers.Wait()
	c.drain.calls.Wait()
	return foreign
}

// rebuild fills the ledger and subscribes to the informers. It starts with a live list, because a
// standby's informer may lag behind the previous leader's last writes.
func (c *Controller) rebuild(ctx context.Context, began time.Time) (unsubscribe func(), err error) {
	// Unless the previous leader is known to have finished its calls, one of them may still take effect.
	c.ledger.holdOffUntil = began
	if !c.cfg.Settled() {
		c.ledger.holdOffUntil = began.Add(c.cfg.HoldOff)
	}

	for c.listLive(ctx) != nil {
		if !runner.Sleep(ctx, c.cfg.Clock, c.cfg.RetryIntervalStart) {
			return func() {}, nil
		}
	}

	synced, unsubscribe, err := kube.Handlers{
		c.vaInformer:      kube.OnChange(c.onAttachmentChange),
		c.pvInformer:      kube.OnChange(c.onPVChange),
		c.nodeInformer:    kube.OnChange(c.onNodeChange),
		c.csiNodeInformer: kube.OnChange(c.onCSINodeChange),
	}.Add()
	if err != nil {
		return nil, fmt.Errorf("watching for attachments: %w", err)
	}

	cache.WaitFor(ctx, "", synced...)

	// A deleted VolumeAttachment that stayed in the ledger would keep its volume from other nodes.
	c.forgetDeleted(ctx)
	return unsubscribe, nil
}

// listLive lists the VolumeAttachments from the API server, and records them in the ledger.
func (c *Controller) listLive(ctx context.Context) error {
	listCtx, cancel := context.WithTimeout(ctx, max(c.cfg.Timeout, time.Minute))
	defer cancel()
	list, err := c.cfg.Client.StorageV1().VolumeAttachments().List(listCtx, metav1.ListOptions{})
	if err != nil {
		if ctx.Err() == nil {
			klog.FromContext(ctx).Error(err, "Failed to list VolumeAttachments, trying again")
		}
		return err
	}

	for i := range list.Items {
		c.onAttachment(list.Items[i].DeepCopy())
	}
	return nil
}

// forgetDeleted drops VolumeAttachments that were deleted after the live list, but before the event handlers were
// added. The informer sends no event for them.
func (c *Controller) forgetDeleted(ctx context.Context) {
	for _, va := range c.ledger.attachments() {
		obj, known, _ := c.vaInformer.GetStore().GetByKey(va.Name) // cannot fail
		if is, ok := obj.(*storagev1.VolumeAttachment); known && ok && is.UID == va.UID {
			continue
		}

		// The informer may only be lagging, so the API server decides.
		live, err := c.liveVA(ctx, va.Name, va.UID)
		for err != nil && !apierrors.IsNotFound(err) && ctx.Err() == nil {
			runner.Sleep(ctx, c.cfg.Clock, c.cfg.RetryIntervalStart)
			live, err = c.liveVA(ctx, va.Name, va.UID)
		}

		if live == nil && ctx.Err() == nil {
			c.onAttachmentGone(va)
		}
	}
}

// resync periodically queues the keys whose actual and desired states differ. It is a safety net for
// events lost to a bug or a broken watch, and does not reset backoffs.
func (c *Controller) resync(ctx context.Context) {
	if c.cfg.ResyncInterval == 0 || c.cfg.Trivial {
		return
	}
	for runner.Sleep(ctx, c.cfg.Clock, c.cfg.ResyncInterval) {
		for _, k := range c.ledger.outOfSync() {
			klog.FromContext(ctx).V(2).Info("Requeuing a volume that differs from its desired state", "volume", k.Handle, "node", k.Node)
			c.enqueue(item{key: k}, keepBackoff)
		}
	}
}
