package hacontroller

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// live is the state of one node, read from the API server rather than from caches.
type live struct {
	// node is nil if the Node does not exist.
	node *v1.Node
	hold hold.Hold
	// failed is true if the node is down, though its Ready condition may not show it yet.
	failed bool
	// renewed is true if the node had failed, and has renewed its Lease since.
	renewed bool
	// pods has all pods of the node. They are read only if the node has operations.
	pods map[types.UID]*v1.Pod
	// owned has the unfinished pods with claims that another pod of the node owns, by the UID of their topmost owner.
	owned map[types.UID][]*v1.Pod

	mu  sync.Mutex
	vas map[types.UID]*storagev1.VolumeAttachment
	// read are the names of the attachments that were read, found or not.
	read sets.Set[string]
}

// responds reports whether the node exists, has a kubelet that reports, and has not failed.
func (l *live) responds() bool {
	return nodestate.Of(l.node, nodestate.Signs{Failed: l.failed}, nodestate.Trust{}).Responds()
}

// isBack reports whether a node that had failed responds again, or is about to.
func (l *live) isBack() bool {
	returns := l.renewed && l.node != nil
	return returns || l.responds()
}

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
	open := l.hold.Open
	l.node = node
	l.hold = hold.Of(node, driver)
	l.hold.Open = open
}

func (l *live) putVA(va *storagev1.VolumeAttachment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.vas[va.UID] = va
}

// loadOperations returns the live state of a node and its operations, or nil if the caches show no work
// there. A planned operation that overlaps a recorded one waits until that one ends.
func (hac *HAController) loadOperations(ctx context.Context, node string) (*live, []*operation, error) {
	planned := hac.plannedOperations(node)
	names := hac.vaNames(node, append(hac.recordedOperations(ctx, node, hac.attachments(node)), planned...))
	cached, _ := hac.caches.nodeLister.Get(node) // nil if it is missing
	nodeHasWork := cached != nil && hac.needsReconcile(cached)
	if len(planned)+len(names) == 0 && !nodeHasWork {
		return nil, nil, nil
	}

	l, err := hac.readNode(ctx, node, names)
	if err != nil {
		return nil, nil, err
	}

	// Restore the hold first, because the next reads may fail.
	if err := hac.restoreHold(ctx, l); err != nil {
		return nil, nil, err
	}

	ops := hac.recordedOperations(ctx, node, l.attachments())
	// A record that the cache did not have may name further attachments.
	if err := hac.readAttachments(ctx, l, hac.vaNames(node, ops)); err != nil {
		return nil, nil, err
	}

	ops = append(ops, slices.DeleteFunc(planned, func(op *operation) bool {
		return slices.ContainsFunc(ops, func(recorded *operation) bool { return overlap(op.targets, recorded.targets) })
	})...)
	if len(ops) == 0 {
		return l, nil, nil
	}

	users, err := hac.listPods(ctx, l, node)
	if err != nil {
		return nil, nil, err
	}

	for _, op := range ops {
		op.fill(l, users)
		hac.chooseFences(op, l)
		op.progress = hac.progressOf(op.key(), hac.clock.Now())
		op.progress.observe(op, l)
		op.progress.noteDeletions(op, l, hac.clock.Now())
		if err := hac.readPeers(ctx, l, op); err != nil {
			return nil, nil, err
		}
	}

	// An unreadable record was reported above, and its plan must not be guessed.
	return l, slices.DeleteFunc(ops, func(op *operation) bool {
		return op.record == nil && slices.ContainsFunc(op.vas, volume.Fenced)
	}), nil
}

// vaNames names the attachments of node that have a record or belong to an operation. One that
// the cache does not have is gone: the cache is never behind the record or the Targeter.
func (hac *HAController) vaNames(node string, ops []*operation) sets.Set[string] {
	targeted := sets.New[types.UID]()
	names := sets.New[string]()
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

// readNode reads the Node and its attachments concurrently, because every step waits for them.
func (hac *HAController) readNode(ctx context.Context, node string, vaNames sets.Set[string]) (*live, error) {
	ctx, cancel := context.WithTimeout(ctx, DefaultRequestTimeout)
	defer cancel()
	l := &live{pods: map[types.UID]*v1.Pod{}, vas: map[types.UID]*storagev1.VolumeAttachment{}}
	g, ctx := errgroup.WithContext(ctx)

	g.Go(func() error {
		read, err := get(ctx, hac.client.CoreV1().Nodes().Get, "node", node)
		if read != nil {
			l.putNode(read, hac.drivers.Name())
		}
		return err
	})
	if hac.nodeFailed != nil {
		g.Go(func() error {
			failed, err := hac.nodeFailed(ctx, node)
			if failed {
				l.failed = true
			}
			return err
		})
	}
	if hac.nodeRenewed != nil {
		g.Go(func() (err error) {
			l.renewed, err = hac.nodeRenewed(ctx, node)
			return err
		})
	}
	g.Go(func() error { return hac.readAttachments(ctx, l, vaNames) })
	return l, g.Wait()
}

// listPods reads all pods of the node, and returns the unfinished ones by PersistentVolume.
func (hac *HAController) listPods(ctx context.Context, l *live, node string) (map[string][]*v1.Pod, error) {
	ctx, cancel := context.WithTimeout(ctx, DefaultRequestTimeout)
	defer cancel()
	// A cache could miss a pod that has just begun to use the volume, and that the fence would cut off.
	pods, err := hac.client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{
		FieldSelector: fields.OneTermEqualSelector("spec.nodeName", node).String(),
	})
	if err != nil {
		return nil, fmt.Errorf("listing the pods of node %s: %w", node, err)
	}

	users := map[string][]*v1.Pod{}
	for i := range pods.Items {
		pod := &pods.Items[i]
		if pod.Spec.NodeName != node {
			continue
		}
		l.pods[pod.UID] = pod
		if !kube.Finished(pod) {
			for pv := range hac.volumesOf(pod) {
				users[pv] = append(users[pv], pod)
			}
		}
	}

	l.owned = map[types.UID][]*v1.Pod{}
	for _, pod := range l.pods {
		if owner := move.RootOwner(pod, l.pods); owner != nil && !kube.Finished(pod) {
			l.owned[owner.UID] = append(l.owned[owner.UID], pod)
		}
	}
	return users, nil
}

// withOwned returns a pod and those that it owns.
func (l *live) withOwned(pod *v1.Pod) []*v1.Pod { return append([]*v1.Pod{pod}, l.owned[pod.UID]...) }

// usesAny reports whether a pod, or one that it owns, uses one of the PersistentVolumes.
func (hac *HAController) usesAny(l *live, pod *v1.Pod, pvs ...string) bool {
	return slices.ContainsFunc(l.withOwned(pod), func(pod *v1.Pod) bool { return hac.volumesOf(pod).HasAny(pvs...) })
}

const (
	// A list replaces single reads from listThreshold VolumeAttachments on, if it returns at most listShare
	// for each one needed.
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
