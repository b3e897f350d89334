package snapshotter

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/controlloop"
	"github.com/ha-sidecar/ha-sidecar/internal/kube"
)

const (
	// labelManagedBy names the node whose process handles a content. snapshot-controller sets it.
	labelManagedBy = "snapshot.storage.kubernetes.io/managed-by"
	// recheck is the time between checks of a content that waits for this process, in case nothing wakes it.
	recheck = 5 * time.Second
	// unlabelledAfter is the least time before a content without labelManagedBy is reported.
	unlabelledAfter = time.Minute
	// writesKept is how many of our own writes override the informer's cache. Beyond that, a write may conflict.
	writesKept = 1000
)

// Controller creates and deletes the snapshots of one driver.
type Controller struct{ cfg Config }

// New validates the config and returns a Controller. Run and RunGroups start their own informers, so that a missing CRD
// concerns no other controller.
func New(cfg Config) (*Controller, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	return &Controller{cfg}, nil
}

// reconciler is one run for one kind of content.
type reconciler struct {
	names
	cfg      Config
	kind     kind
	loop     *controlloop.Loop
	started  time.Time
	informer cache.SharedIndexInformer
	// contents is the informer's cache with our own writes.
	contents cache.MutationCache
	// byID also has the index of the contents that belong to no node.
	byID    []kube.Index[content]
	classes cache.Store
	records controlloop.Records[progress]
}

// progress is what a content does not record, or may lose.
type progress struct {
	// sent is the request of an uncertain call.
	sent request
	// inherited: another process has made an uncertain call.
	inherited bool
	// reply is kept until the status has it, so that the driver is not asked to create the snapshot again.
	reply snapshot
	// failingSince is the first of the errors with which the driver has answered for an abandoned content.
	failingSince time.Time
	// seen is when a content without labelManagedBy was first reconciled.
	seen time.Time
	// restoreChecks is how often the deletion has found a restore in progress.
	restoreChecks int
}

// class is a VolumeSnapshotClass or a VolumeGroupSnapshotClass.
type class struct {
	metav1.ObjectMeta `json:"metadata"`
	Driver            string            `json:"driver"`
	Parameters        map[string]string `json:"parameters"`
}

func (c *Controller) run(ctx context.Context, stop <-chan struct{}, k kind, n names) error {
	group, ctx := errgroup.WithContext(ctx)
	selector := ""
	if c.cfg.Node != "" {
		selector = labelManagedBy + "=" + c.cfg.Node
	}
	r, err := c.newReconciler(k, n, selector)
	if err != nil {
		return err
	}
	classes := kube.NewDynamicInformer(c.cfg.Dynamic, n.resource("classes"), "", kube.Decode[class])
	r.classes = classes.GetStore()
	r.loop.Own(classes, kube.OnChange(r.onClass))
	if c.cfg.Node != "" {
		n.queue += "-unlabelled"
		unlabelled, err := c.newReconciler(k, n, "!"+labelManagedBy)
		if err != nil {
			return err
		}
		r.byID = append(r.byID, unlabelled.byID...)
		r.loop.Watch(unlabelled.informer, cache.ResourceEventHandlerFuncs{}) // no deletion before that index is filled
		group.Go(func() error { return unlabelled.loop.Run(ctx, stop, unlabelled.reportUnlabelled) })
	}
	group.Go(func() error { return r.loop.Run(ctx, stop, r.reconcile) })
	return group.Wait()
}

func (c *Controller) newReconciler(k kind, n names, selector string) (*reconciler, error) {
	r := &reconciler{names: n, cfg: c.cfg, kind: k, started: time.Now(), loop: controlloop.New(controlloop.Config{
		Name: n.queue, Workers: c.cfg.Workers, RetryIntervalStart: c.cfg.RetryIntervalStart, RetryIntervalMax: c.cfg.RetryIntervalMax,
	})}
	r.informer = kube.NewDynamicInformer(c.cfg.Dynamic, n.resource("contents"), selector, r.parse)
	r.contents = cache.NewIntegerResourceVersionMutationCacheWithOptions(klog.Background(), r.informer.GetStore(), cache.MutationCacheOptions{MaxCacheSize: writesKept})
	r.loop.Own(r.informer, kube.OnChange(r.onContent))
	byID, err := kube.NewCompactIndex(r.informer, "id", func(c *content) []string { return []string{c.id} })
	if err != nil {
		return nil, fmt.Errorf("indexing contents by their snapshots: %w", err)
	}
	r.byID = append(r.byID, byID)
	return r, nil
}

// parse keeps only the name of another driver's content.
func (r *reconciler) parse(u *unstructured.Unstructured) (*content, error) {
	if driver, _, _ := unstructured.NestedString(u.Object, "spec", "driver"); driver != r.cfg.DriverName {
		return &content{ObjectMeta: metav1.ObjectMeta{Name: u.GetName(), ResourceVersion: u.GetResourceVersion()}}, nil
	}
	return r.kind.parse(u)
}

// onContent ends a backoff only for a change that a user or snapshot-controller has made.
func (r *reconciler) onContent(before, after *content) {
	switch {
	case after == nil:
		r.reportUnnamed(before)
		r.loop.Wake(before.Name)
	case before != nil && (before.UID != after.UID || before.Generation != after.Generation ||
		!before.DeletionTimestamp.Equal(after.DeletionTimestamp) || before.has(r.beingDeleted()) != after.has(r.beingDeleted())):
		r.loop.Wake(after.Name)
	case after.driver != "":
		r.loop.Add(after.Name)
	}
}

// onClass wakes the contents that wait for a class.
func (r *reconciler) onClass(_, after *class) {
	for _, name := range r.loop.Waiting() {
		if c := r.cached(name); after != nil && c != nil && c.class == after.Name {
			r.loop.Wake(name)
		}
	}
}

// cached returns a content of the driver, or nil.
func (r *reconciler) cached(name string) *content {
	obj, _, _ := r.contents.GetByKey(name) // stores do not fail
	if c, ok := obj.(*content); ok && c.driver == r.cfg.DriverName {
		return c
	}
	return nil
}

// abandoned reports whether the content or its owner is being deleted, so that no new snapshot is wanted.
func (r *reconciler) abandoned(c *content) bool {
	return c.DeletionTimestamp != nil || c.has(r.beingDeleted())
}

// reconcile takes the next step of a content. Its own write queues the content for the one after.
func (r *reconciler) reconcile(ctx context.Context, name string) error {
	c := r.cached(name)
	if c == nil {
		r.records.Forget(name)
		return nil
	}
	protected := slices.Contains(c.Finalizers, r.finalizer())
	if c.DeletionTimestamp != nil && !protected {
		return nil
	}
	c, err := r.restoreRequest(ctx, c)
	switch {
	case err != nil:
		return err
	// A snapshot that may already exist comes first, whatever has happened to its content.
	case r.uncertain(c) && (c.DeletionTimestamp == nil || !c.retain):
		return r.resume(ctx, c)
	case c.DeletionTimestamp != nil && r.released(c):
		return r.finalize(ctx, c)
	case c.recorded && (c.has(r.beingCreated()) || c.has(annotationRequest)):
		_, err := r.clearRequest(ctx, c)
		return err
	case c.DeletionTimestamp != nil:
		return r.awaitOwner(ctx, c)
	case c.id != "" && !c.ready:
		return r.poll(ctx, c)
	// Without the finalizer, a deletion during the call would leak the snapshot.
	case c.lacksSnapshot() && protected && !r.abandoned(c):
		return r.create(ctx, c)
	}
	return nil
}

// reportUnlabelled reports a content that no node handles. All nodes see it, and the first one's write stops the others.
func (r *reconciler) reportUnlabelled(ctx context.Context, name string) error {
	c := r.cached(name)
	if c == nil || c.recorded || c.failure != "" || c.inGroup {
		r.records.Forget(name)
		return nil
	}
	if p := r.records.Of(name, c.UID); p.seen.IsZero() {
		p.seen = time.Now()
		return controlloop.After(wait.Jitter(unlabelledAfter, 1), nil)
	}
	return r.recordFailure(ctx, c, r.creationFailed, fmt.Sprintf("No node handles the content, because it lacks the label %s. "+
		"Set the label to the name of the snapshot's node; snapshot-controller does that for new snapshots with --enable-distributed-snapshotting.", labelManagedBy))
}
