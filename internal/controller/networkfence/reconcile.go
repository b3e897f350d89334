package networkfence

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// reconcilePeriod is how soon a failure is retried, and an annotation of the ConfigMap is noticed.
	reconcilePeriod = 15 * time.Second
	// refreshPeriod is how often the published addresses are read.
	refreshPeriod = time.Minute
	// requestsTimeout bounds the API requests of a reconcile or a refresh.
	requestsTimeout = time.Minute
)

// Run is called once this process leads, and returns when ctx ends.
func (f *Fencer) Run(ctx context.Context) error {
	holdOff := time.AfterFunc(f.cfg.HoldOff, func() {
		close(f.holdOffOver)
		f.trigger()
	})
	defer holdOff.Stop()

	if f.awaitCaches(ctx) != nil {
		return nil // ctx has ended
	}
	reconcile := time.NewTicker(reconcilePeriod)
	defer reconcile.Stop()
	refresh := time.NewTicker(refreshPeriod)
	defer refresh.Stop()

	cause := f.refreshAddresses(ctx)
	f.reportAssumedAddresses(ctx, cause)

	for {
		if err := f.reconcile(ctx); err != nil && ctx.Err() == nil {
			klog.FromContext(ctx).Error(err, "Failed to reconcile the network fences, will retry")
		}

		select {
		case <-ctx.Done():
			return nil
		case <-refresh.C:
			f.refreshAddresses(ctx)
		case <-reconcile.C:
			if !slices.Equal(f.refreshedFor, f.cfg.drivers()) {
				f.refreshAddresses(ctx)
			}
		case <-f.changed:
		}
	}
}

func (f *Fencer) trigger() {
	runner.Signal(f.changed)
}

// refreshAddresses reads the published addresses, and returns why that was not possible.
func (f *Fencer) refreshAddresses(ctx context.Context) string {
	f.refreshedFor = f.cfg.drivers()
	if len(f.refreshedFor) == 0 {
		return ""
	}

	bounded, cancel := context.WithTimeout(ctx, requestsTimeout)
	defer cancel()

	absent, err := f.published.refresh(bounded, f.cachedNodes())
	if f.cfg.Cluster != nil {
		err = errors.Join(err, f.cfg.Cluster.Driver.Refresh(bounded))
	}
	if err != nil && ctx.Err() == nil {
		klog.FromContext(ctx).Error(err, "Failed to read the addresses that csi-addons publishes, will retry")
		return err.Error()
	}

	return absent
}

// reportAssumedAddresses warns if the addresses of no node are known in full. A Cluster has only Problems for that.
func (f *Fencer) reportAssumedAddresses(ctx context.Context, cause string) {
	known := func(node *v1.Node) bool { return f.addressesOf(node).IsComplete() }
	if f.cfg.Cluster != nil || f.cfg.Addresses.stated.InternalIP || slices.ContainsFunc(f.cachedNodes(), known) {
		return
	}

	const message = "The network fence may not know all addresses of the nodes. If the storage sees a failed node at another, two nodes can write to one volume. " + stateAddresses
	if cause != "" {
		cause = " (" + cause + ")"
	}
	klog.FromContext(ctx).Info("Warning: " + message + cause)
	driver := &v1.ObjectReference{APIVersion: "storage.k8s.io/v1", Kind: "CSIDriver", Name: f.cfg.DriverName}
	f.cfg.Recorder.Event(driver, v1.EventTypeWarning, ReasonAddressesAssumed, message+cause)
}

// nodeChanged triggers a reconcile, and reports a Node that was deleted while fenced.
func (f *Fencer) nodeChanged(before, after *v1.Node) {
	if !f.cfg.IsLeader() {
		return
	}

	updated := before != nil && after != nil && before.UID == after.UID
	if updated {
		if f.affectsFences(before, after) {
			f.trigger()
		}
		return
	}

	// The Node was added, deleted, or replaced by another of its name.
	defer f.trigger()
	if before == nil || !f.recorded(before) {
		return
	}

	next := "They stay fenced. " + f.store.remedy(before.Name)
	// A cloud's shutdown taint does not count: a hibernated machine has it too, and keeps its mounts.
	if nodestate.Reported(before).Phase() == nodestate.Off {
		f.deletedOff.Store(before.UID, true)
		next = "It was out of service, so the fence will be lifted. If no " + ReasonLifted + " event follows, allow the addresses at the storage"
	}

	f.warn(before.Name, ReasonNodeDeleted, "The Node was deleted while its addresses were fenced: %s. %s",
		before.Annotations[volume.NetworkFenceKey(f.cfg.DriverName)], next)
}

// affectsFences reports whether an update of a Node has changed anything that reconcile reads.
func (f *Fencer) affectsFences(before, after *v1.Node) bool {
	return !maps.Equal(before.Annotations, after.Annotations) ||
		f.held(before) != f.held(after) ||
		!slices.Equal(before.Status.Addresses, after.Status.Addresses) ||
		before.Status.NodeInfo.BootID != after.Status.NodeInfo.BootID
}

// reconcile updates the stored fences, holds the Nodes that they keep from the storage, and lifts those of
// deleted Nodes that have no old mounts.
func (f *Fencer) reconcile(ctx context.Context) error {
	if f.isIdle() {
		return nil
	}
	f.forgetDetached()

	ctx, cancel := context.WithTimeout(ctx, f.cfg.HoldOff+requestsTimeout)
	defer cancel()

	stored, err := f.syncStore(ctx)
	if err != nil {
		return err
	}
	f.storeIsEmpty = len(stored) == 0

	nodes := f.cachedNodes()
	var errs []error

	// A Node with an address that is fenced for another cannot reach the storage, so it must get no pods.
	for _, node := range nodes {
		if cause := f.fencedForAnother(node, stored); cause != nil && !hold.Exists(node, f.cfg.DriverName) {
			errs = append(errs, f.hold(ctx, node, cause))
		}
	}

	existing := byUID(nodes)
	waits := map[types.UID]status.Wait{}
	for uid, fence := range stored {
		var liftErr error

		// A deleted Node's machine may still run. If its fence were lifted, it could write to volumes that have moved.
		if existing[uid] == nil && fence.Clean {
			liftErr = f.liftDeleted(ctx, uid, fence)
			errs = append(errs, liftErr)
		}
		if existing[uid] == nil {
			waits[uid] = f.describeDeleted(uid, fence, liftErr)
		}
	}

	f.waits.Store(&waits)
	return errors.Join(errs...)
}

// syncStore applies what the Nodes and the operator's annotation say to the stored fences.
func (f *Fencer) syncStore(ctx context.Context) (storedFences, error) {
	var off []types.UID
	f.deletedOff.Range(func(uid, _ any) bool {
		off = append(off, uid.(types.UID)) //nolint:forcetypeassert // there are no others
		return true
	})

	stored, err := f.store.update(ctx, func(stored storedFences, meta *metav1.ObjectMeta) error {
		// Read after the ConfigMap, whose annotation may name a Node that was deleted a moment before.
		nodes := f.cachedNodes()
		existing := byUID(nodes)

		for _, uid := range off {
			stored.markClean(uid)
		}
		f.applyMachineOff(stored, meta, existing)

		for _, node := range nodes {
			// Only a reboot counts here. It is true for all drivers, which cannot see each other's stored fences.
			for uid, fence := range stored {
				if existing[uid] == nil && fence.rebooted(node) {
					stored.markClean(uid)
				}
			}
			if err := f.syncRecord(ctx, stored, node); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	for _, uid := range off {
		f.deletedOff.Delete(uid)
	}
	return stored, nil
}

// applyMachineOff consumes the annotation, so that it cannot apply to a later fence.
func (f *Fencer) applyMachineOff(stored storedFences, meta *metav1.ObjectMeta, existing map[types.UID]*v1.Node) {
	value, ok := meta.Annotations[annotationMachineOff]
	if !ok {
		return
	}
	delete(meta.Annotations, annotationMachineOff)

	for name := range strings.SplitSeq(value, ",") {
		found := false
		for uid, fence := range stored {
			if existing[uid] == nil && strings.EqualFold(fence.Node, strings.TrimSpace(name)) {
				stored.markClean(uid)
				found = true
			}
		}
		if !found {
			f.cfg.Recorder.Eventf(&v1.ConfigMap{ObjectMeta: *meta}, v1.EventTypeWarning, ReasonMachineOffIgnored,
				"Ignored %q in annotation %s: no deleted Node of that name is fenced. For a Node that exists, use its annotation %s",
				name, annotationMachineOff, volume.AnnotationUnfence)
		}
	}
}

// syncRecord stores a fence that an earlier version has recorded only on the Node, and forgets one that it has lifted.
// Both depend on the hold's taint, which a kubelet cannot change.
func (f *Fencer) syncRecord(ctx context.Context, stored storedFences, node *v1.Node) error {
	if _, ok := stored[node.UID]; ok && f.looksLifted(node) {
		// The cache may not show a new fence yet, so the API server has to confirm this.
		live, err := f.getNode(ctx, node.Name)
		if apierrors.IsNotFound(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if live.UID == node.UID && f.looksLifted(live) {
			delete(stored, node.UID)
		}
		return nil
	}

	rec, _ := f.recordOf(node) // Unfence reports an unreadable record
	missing := len(union(stored[node.UID].Fences, rec.Fences)) > len(stored[node.UID].Fences)
	if !missing || rec.Released {
		return nil
	}

	// A kubelet can write the annotation. A forged record must not get working nodes held.
	if f.held(node) && f.mustSpareLiveNodes(ctx, node.Name, cidrsOf(rec.Fences)) == nil {
		stored.add(node, rec.Fences)
	}
	return nil
}

func (f *Fencer) recorded(node *v1.Node) bool {
	return metav1.HasAnnotation(node.ObjectMeta, volume.NetworkFenceKey(f.cfg.DriverName))
}

func (f *Fencer) held(node *v1.Node) bool { return hold.IsTainted(node, f.cfg.DriverName) }

// looksLifted reports whether a Node shows no trace of a fence.
func (f *Fencer) looksLifted(node *v1.Node) bool { return !f.held(node) && !f.recorded(node) }

// hold sets the hold's taint without volumes. hacontroller removes such a hold as soon as Unfence succeeds.
func (f *Fencer) hold(ctx context.Context, cached *v1.Node, cause error) error {
	err := retry.RetryOnConflict(conflictBackoff, func() error {
		node, err := f.getNode(ctx, cached.Name)
		if err != nil {
			return err
		}
		if node.UID != cached.UID || f.held(node) {
			return nil
		}

		if err := f.patchNode(ctx, node, "spec", "taints", hold.WithTaint(node, f.cfg.DriverName)); err != nil {
			return fmt.Errorf("holding node %s: %w", node.Name, err)
		}
		f.warn(node.Name, ReasonAddressFenced, "Pods are kept off this node, since %v", cause)
		return nil
	})

	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// liftDeleted lifts the fence of a deleted Node, unless it has to wait.
func (f *Fencer) liftDeleted(ctx context.Context, uid types.UID, fence storedFence) error {
	// A call of an earlier leader could block the addresses again after the lift.
	select {
	case <-f.holdOffOver:
	default:
		return nil
	}

	// Until its failover ends, pods are bound to the node's name, and would mount if the machine returned.
	vas, _ := f.attachments.List(labels.Everything()) // listers do not fail
	isMoving := func(va *storagev1.VolumeAttachment) bool {
		return f.serves(va.Spec.Attacher) && va.Spec.NodeName == fence.Node && volume.Fenced(va)
	}
	if slices.ContainsFunc(vas, isMoving) {
		return nil
	}

	cidrs := strings.Join(cidrsOf(fence.Fences), ", ")
	_, err := f.lift(ctx, uid, fence.Node, fence.Fences)
	switch {
	case errors.Is(err, volume.ErrAddressFenced):
		klog.FromContext(ctx).V(4).Info("The fence of a deleted Node stays", "node", fence.Node, "reason", err.Error())
	case err != nil:
		if f.liftFailures.Due(uid, true, time.Now()) {
			f.warn(fence.Node, ReasonLiftFailed, "Lifting the fence of %s for this deleted Node failed, retrying: %v", cidrs, err)
		}
		return fmt.Errorf("lifting the fence of deleted node %s: %w", fence.Node, err)
	default:
		f.liftFailures.Forget(uid)
		f.cfg.Recorder.Eventf(kube.NodeReference(fence.Node), v1.EventTypeNormal, ReasonLifted,
			"Lifted the fence of %s, since the machine of the deleted Node is off or has rebooted", cidrs)
	}
	return nil
}
