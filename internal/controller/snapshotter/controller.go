package snapshotter

import (
	"cmp"
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/controlloop"
)

const (
	// labelManagedBy names the node whose process handles a content. snapshot-controller sets it.
	labelManagedBy = "snapshot.storage.kubernetes.io/managed-by"
	// recheck is the time between checks of a content that waits for this process, in case nothing wakes it.
	recheck = 5 * time.Second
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
	cfg     Config
	kind    kind
	loop    *controlloop.Loop
	started time.Time
	// contents is the informer's cache with our own writes.
	contents cache.MutationCache
	// byID also has the index of the contents that belong to no node.
	byID    []kube.Index[content]
	classes cache.Store
	records controlloop.Records[progress]
}

// progress is what a content does not record, or may lose.
type progress struct {
	// sent is the last request that this process has sent.
	sent request
	// inherited: another process has made an uncertain call.
	inherited bool
	// reply is kept until the status has it, so that the driver is not asked to create the snapshot again.
	reply *snapshot
	// reported has the last lasting state for each reason.
	reported events.Dedup[string, string]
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
	r := &reconciler{names: n, cfg: c.cfg, kind: k, started: time.Now(), loop: controlloop.New(controlloop.Config{
		Name: n.queue, Workers: c.cfg.Workers, RetryIntervalStart: c.cfg.RetryIntervalStart, RetryIntervalMax: c.cfg.RetryIntervalMax, Panics: c.cfg.Panics,
	})}
	selector := ""
	if c.cfg.Node != "" {
		selector = labelManagedBy + "=" + c.cfg.Node
		if _, err := r.watchContents("!"+labelManagedBy, r.onUnlabelled); err != nil {
			return err
		}
	}
	contents, err := r.watchContents(selector, r.onContent)
	if err != nil {
		return err
	}
	r.contents = cache.NewIntegerResourceVersionMutationCacheWithOptions(klog.Background(), contents, cache.MutationCacheOptions{MaxCacheSize: writesKept})
	classes := kube.NewDynamicInformer(c.cfg.Dynamic, n.resource("classes"), "", kube.Decode[class])
	r.classes = classes.GetStore()
	r.loop.Own(classes, kube.OnChange(r.onClass))
	return r.loop.Run(ctx, stop, r.reconcile)
}

func (r *reconciler) watchContents(selector string, onChange func(before, after *content)) (cache.Store, error) {
	informer := kube.NewDynamicInformer(r.cfg.Dynamic, r.resource("contents"), selector, r.parse)
	r.loop.Own(informer, kube.OnChange(onChange))
	byID, err := kube.NewCompactIndex(informer, "id", func(c *content) []string { return []string{c.id} })
	if err != nil {
		return nil, fmt.Errorf("indexing contents by their snapshots: %w", err)
	}
	r.byID = append(r.byID, byID)
	return informer.GetStore(), nil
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
		if r.uncertain(before) && !before.recorded {
			r.reportUnnamed(before)
		}
		r.loop.Wake(before.Name)
		if before.id != "" { // the deletion of another content may have waited for this one
			for _, other := range r.contentsOf(before.id) {
				r.loop.Wake(other.Name)
			}
		}
	case before != nil && r.changedByOthers(before, after):
		r.loop.Wake(after.Name)
	case after.driver != "":
		r.loop.Add(after.Name)
	}
}

func (r *reconciler) changedByOthers(before, after *content) bool {
	specChanged := before.UID != after.UID || before.Generation != after.Generation
	deletionChanged := !before.DeletionTimestamp.Equal(after.DeletionTimestamp) || before.has(r.beingDeleted()) != after.has(r.beingDeleted())
	return specChanged || deletionChanged
}

// onUnlabelled reports a new content that no node handles.
func (r *reconciler) onUnlabelled(before, c *content) {
	if before == nil && c.driver != "" && !c.recorded && !c.inGroup {
		r.warn(c, r.creationFailed, fmt.Sprintf("No node handles the content, because it lacks the label %s. "+
			"Set the label to the name of the snapshot's node; snapshot-controller does that for new snapshots with --enable-distributed-snapshotting.", labelManagedBy))
	}
}

// onClass wakes the contents that wait for a class.
func (r *reconciler) onClass(before, after *class) {
	for _, name := range r.loop.Waiting() {
		if c := r.cached(name); c != nil && c.class == cmp.Or(after, before).Name {
			r.loop.Wake(name)
		}
	}
}

func (r *reconciler) contentsOf(id string) (all []*content) {
	for _, byID := range r.byID {
		all = append(all, byID(id)...)
	}
	return all
}

// cached returns a content of the driver, or nil.
func (r *reconciler) cached(name string) *content {
	obj, _, _ := r.contents.GetByKey(name) // stores do not fail
	if c, ok := obj.(*content); ok && c.driver == r.cfg.DriverName {
		return c
	}
	return nil
}

// reconcile takes the next step of a content. Its own write queues the content for the one after.
func (r *reconciler) reconcile(ctx context.Context, name string) error {
	c := r.cached(name)
	if c == nil {
		r.records.Forget(name)
		return nil
	}

	// Without the finalizer, the content is finalized already, or no call was made for it.
	if c.DeletionTimestamp != nil && !r.protected(c) {
		return nil
	}

	if cl, _ := r.classOf(c); cl != nil && cl.Driver != c.driver {
		r.warnOnce(c, r.checkFailed, fmt.Sprintf("The content is left alone: %sClass %s is for driver %s, not for %s. Name another class in the content.", r.owner, c.class, cl.Driver, c.driver))
		return controlloop.After(r.cfg.RetryIntervalMax, nil)
	}

	// A reply is left if the write of the status has failed. It is recorded first, because a deletion needs the handle.
	if !c.recorded {
		if reply := r.records.Of(name, c.UID).reply; reply != nil {
			return r.commit(ctx, c, *reply)
		}
	}

	if c.DeletionTimestamp != nil {
		return r.reconcileDeleted(ctx, c)
	}
	return r.makeReady(ctx, c)
}

// makeReady creates or polls a content's snapshot until it is ready to use.
func (r *reconciler) makeReady(ctx context.Context, c *content) error {
	switch {
	case c.ready:
		return r.clearRequest(ctx, c)
	case c.createsSnapshot():
		return r.create(ctx, c)
	case c.id != "":
		return r.poll(ctx, c)
	}
	return nil // a member of a group waits for snapshot-controller to write its handle
}
