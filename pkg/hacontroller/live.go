package hacontroller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// live is the state of one node, read from the API server rather than from caches.
type live struct {
	// node is nil if the Node does not exist.
	node *v1.Node
	hold hold
	// failed: the node is down, though its Ready condition may not show it yet.
	failed bool
	// listed: pods has all pods of the node.
	listed bool

	mu   sync.Mutex
	pods map[types.UID]*v1.Pod
	vas  map[types.UID]*storagev1.VolumeAttachment
	// read are the names of the attachments that were read, found or not.
	read sets.Set[string]
}

// ready reports whether the node exists and responds.
func (l *live) ready() bool { return l.node != nil && kube.NodeReady(l.node) && !l.failed }

// attachments are the attachments that exist, in the order of their names.
func (l *live) attachments() []*storagev1.VolumeAttachment {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.SortedFunc(maps.Values(l.vas), func(a, b *storagev1.VolumeAttachment) int {
		return strings.Compare(a.Name, b.Name)
	})
}

// putNode stores the result of a read or a write.
func (l *live) putNode(node *v1.Node, driver string) {
	l.node, l.hold = node, holdOn(node, driver)
}

func (l *live) putVA(va *storagev1.VolumeAttachment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.vas[va.UID] = va
}

func (l *live) putPod(pod *v1.Pod) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pods[pod.UID] = pod
}

// read returns the live state of a node and its operations, or nil if the caches show no work there. A
// request that overlaps a recorded operation waits until that operation ends.
func (hac *HAController) read(ctx context.Context, node string, requested []*operation) (*live, []*operation, error) {
	names := hac.vaNames(node, append(hac.recorded(ctx, node, hac.attachments(node)), requested...))
	cached, err := hac.caches.nodeLister.Get(node)
	exists := err == nil
	if len(requested) == 0 && len(names) == 0 && (!exists || !hac.needsReconcile(cached)) {
		return nil, nil, nil
	}
	l, err := hac.readNode(ctx, node, exists && !kube.NodeReady(cached), names)
	if err != nil {
		return nil, nil, err
	}
	// Restore the hold first, because the next reads may fail.
	if err := hac.restoreHold(ctx, l); err != nil {
		return nil, nil, err
	}
	recorded := hac.recorded(ctx, node, l.attachments())
	// A record that the cache did not have may name further attachments.
	if err := hac.readAttachments(ctx, l, hac.vaNames(node, recorded)); err != nil {
		return nil, nil, err
	}
	ops := recorded
	for _, op := range requested {
		if i := slices.IndexFunc(recorded, op.overlaps); i >= 0 {
			recorded[i].received = earlier(recorded[i].received, op.received)
		} else {
			ops = append(ops, op)
		}
	}
	for _, op := range ops {
		op.planned = sets.New[types.UID]()
		for _, t := range op.targets {
			op.planned.Insert(t.PodUIDs...)
		}
		op.progress = hac.progressOf(slices.Min(attachmentUIDs(op.targets)), node, earlier(op.received, hac.clock.Now()))
	}
	if err := hac.readPods(ctx, l, node, ops); err != nil {
		return nil, nil, err
	}
	uses := map[types.UID]sets.Set[string]{}
	for uid, pod := range l.pods {
		uses[uid] = hac.volumesOf(pod)
	}
	for _, op := range ops {
		op.fill(l, uses)
		op.progress.observe(op, l.pods)
	}
	// An unreadable record was reported above, and its plan must not be guessed.
	return l, slices.DeleteFunc(ops, func(op *operation) bool {
		return op.record == nil && slices.ContainsFunc(op.vas, volume.Fenced)
	}), nil
}

// vaNames names the attachments of node that have a record or belong to an operation. One that
// the cache does not have is gone: the cache is never behind the record or the Targeter.
func (hac *HAController) vaNames(node string, ops []*operation) sets.Set[string] {
	targeted, names := sets.New[types.UID](), sets.New[string]()
	for _, op := range ops {
		targeted.Insert(attachmentUIDs(op.targets)...)
	}
	for _, va := range hac.attachments(node) {
		if targeted.Has(va.UID) || volume.Fenced(va) {
			names.Insert(va.Name)
		}
	}
	return names
}

// readNode reads the Node and its attachments concurrently, because every step waits for them. down is
// the node's state in the cache.
func (hac *HAController) readNode(ctx context.Context, node string, down bool, vaNames sets.Set[string]) (*live, error) {
	ctx, cancel := context.WithTimeout(ctx, DefaultRequestTimeout)
	defer cancel()
	l := &live{pods: map[types.UID]*v1.Pod{}, vas: map[types.UID]*storagev1.VolumeAttachment{}}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		read, err := get(ctx, hac.client.CoreV1().Nodes().Get, "node", node)
		if read != nil {
			l.putNode(read, hac.driver)
		}
		return err
	})
	if hac.nodeFailed != nil {
		g.Go(func() (err error) {
			l.failed, err = hac.nodeFailed(ctx, node)
			return err
		})
	}
	g.Go(func() error { return hac.readAttachments(ctx, l, vaNames) })
	if err := g.Wait(); err != nil {
		return nil, err
	}
	if hac.recoveries.justRecovered(node, down, l.ready(), hac.clock.Now()) && len(vaNames) > 0 && !slices.ContainsFunc(l.attachments(), volume.Fenced) {
		// The node's failure may have been the only reason to move.
		return nil, apierrors.NewConflict(v1.Resource("nodes"), node, errors.New("the node responds again"))
	}
	return l, nil
}

// readPods reads the operations' pods. Before the record it lists all pods of the node, because a new
// pod may use the volumes. After the record only the remaining planned pods matter. If they are few it
// gets each one, because a list waits up to 0.1 s for the API server's watch cache.
func (hac *HAController) readPods(ctx context.Context, l *live, node string, ops []*operation) error {
	var left []*v1.Pod
	for _, op := range ops {
		if op.record == nil {
			return hac.listPods(ctx, l, node)
		}
		for uid := range op.planned {
			pod, known := op.progress.pods[uid]
			if !known {
				return hac.listPods(ctx, l, node)
			}
			if pod != nil { // a pod that was gone does not come back
				left = append(left, pod)
			}
		}
	}
	if len(left) >= listThreshold {
		return hac.listPods(ctx, l, node)
	}
	return forEach(ctx, hac.metrics, left, func(known *v1.Pod) error {
		pod, err := get(ctx, hac.client.CoreV1().Pods(known.Namespace).Get, "pod", known.Name)
		if pod != nil && pod.UID == known.UID {
			l.putPod(pod)
		}
		return err
	})
}

// listPods reads all pods of the node.
func (hac *HAController) listPods(ctx context.Context, l *live, node string) error {
	if l.listed {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, DefaultRequestTimeout)
	defer cancel()
	pods, err := hac.client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{
		FieldSelector: fields.OneTermEqualSelector("spec.nodeName", node).String(),
	})
	if err != nil {
		return fmt.Errorf("listing the pods of node %s: %w", node, err)
	}
	for i := range pods.Items {
		if pod := &pods.Items[i]; pod.Spec.NodeName == node {
			l.putPod(pod)
		}
	}
	l.listed = true
	return nil
}

const (
	// A list replaces single reads from listThreshold objects on. For VolumeAttachments it must also
	// return at most listShare objects for each one needed.
	listThreshold = 4
	listShare     = 20
)

// readAttachments reads the named VolumeAttachments that l does not have yet. A list cannot be
// filtered by node, so it is used only if it is cheaper.
func (hac *HAController) readAttachments(ctx context.Context, l *live, names sets.Set[string]) error {
	names = names.Difference(l.read)
	l.read = l.read.Union(names)
	client := hac.client.StorageV1().VolumeAttachments()
	if len(names) < listThreshold || len(hac.caches.vas.GetStore().ListKeys()) > len(names)*listShare {
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(callsPerNode)
		for name := range names {
			g.Go(func() error {
				va, err := get(ctx, client.Get, "VolumeAttachment", name)
				if va != nil {
					l.putVA(va)
				}
				return err
			})
		}
		return g.Wait()
	}
	ctx, cancel := context.WithTimeout(ctx, DefaultRequestTimeout)
	defer cancel()
	vas, err := client.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing VolumeAttachments: %w", err)
	}
	for i := range vas.Items {
		if va := &vas.Items[i]; names.Has(va.Name) {
			l.putVA(va)
		}
	}
	return nil
}

// get reads one object live; nil if there is none.
func get[T any](ctx context.Context, call func(context.Context, string, metav1.GetOptions) (*T, error), kind, name string) (*T, error) {
	ctx, cancel := context.WithTimeout(ctx, DefaultRequestTimeout)
	defer cancel()
	obj, err := call(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("reading %s %s: %w", kind, name, err)
	}
	return obj, nil
}

// recoveryDelay is the time that the Targeter gets to notice that a node is back.
const recoveryDelay = time.Second

// recoveries has the time at which each failed node responded again; zero while it is down.
type recoveries struct {
	mu    sync.Mutex
	since map[string]time.Time
}

// justRecovered reports whether the node came back less than recoveryDelay ago. down is from the
// cache, and ready from a live read.
func (r *recoveries) justRecovered(node string, down, ready bool, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	since, known := r.since[node]
	switch {
	case !ready:
		r.since[node] = time.Time{}
		return false
	case !known && !down:
		return false
	case since.IsZero():
		r.since[node] = now
		return true
	case now.Sub(since) < recoveryDelay:
		return true
	}
	delete(r.since, node)
	return false
}

func (r *recoveries) forget(node string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.since, node)
}
