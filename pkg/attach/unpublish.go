package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

var errNoNodeID = errors.New("the node ID it was published with is not recorded on the VolumeAttachment and the node is not registered")

// unpublish calls the driver with the node ID of the publish, even if the Node is gone, and records the
// outcome. Every error keeps the finalizer, because CSI requires OK for an unpublished volume. NotFound
// counts as success only if the finalizer was removed externally; see docs/adr/0015.
func (c *Controller) unpublish(ctx context.Context, lock *keyLock) error {
	s := lock.step
	nodeID := cmp.Or(s.nodeID, s.facts.nodeID)
	if nodeID == "" {
		return fmt.Errorf("volume on node %s: %w", s.key.Node, errNoNodeID)
	}

	req := &csi.ControllerUnpublishVolumeRequest{VolumeId: string(s.key.Handle), NodeId: nodeID, Reason: c.reasonToUnpublish(ctx, s, nodeID)}
	if err := c.unpublishSecrets(ctx, s.key, req); err != nil {
		return err
	}

	// The VolumeAttachment is not being deleted, so only the annotation warns the next leader of this unpublish.
	wanted := s.va != nil && toRef(&ref{va: s.va}).wanted()
	if wanted {
		if err := c.markUncertain(ctx, s.va, uncertainUnpublish); err != nil {
			return err
		}
	}

	call, ended, err := c.startCall(ctx)
	if err != nil {
		return err
	}
	defer ended()
	call = c.withMigrated(call, c.ledger.sourceFor(s.key))
	lock.begin(Unpublishing, nil)

	_, err = c.cfg.Driver.ControllerUnpublish(call, req)
	c.finishCall(err)

	outcome := volume.OutcomeOf(err)
	after := AfterUnpublish(lock.before, outcome, s.fenced)

	// Some drivers answer NotFound forever once a machine is gone, and a user then removes the finalizer. The volume
	// would otherwise stay stuck on that node. After any other error the node may still write to it.
	code, _ := codeOf(err)
	volumeGone := s.finalizerRemoved && code == codes.NotFound
	if volumeGone {
		after = Absent
	}

	// A volume that is reported as attached is unpublished only because its node has a new ID. A pod may
	// still use the volume, so it must not become free for another node.
	inUse := after == Absent && wanted && s.va.Status.Attached
	if inUse {
		after = Uncertain
	}

	metadata := s.metadata
	if !after.MayHold() {
		metadata = nil
	}
	lock.end(after, metadata, Late{Unpublish: true}, err, func(p *history) { p.unpublished(err) })
	c.metrics.operations.WithLabelValues("unpublish", string(outcome)).Inc()

	for _, key := range lock.invalidateAliases(nodeID) {
		c.enqueue(item{key: key}, withoutBackoff)
	}

	switch {
	case volumeGone:
		klog.FromContext(ctx).Info("Treating a volume as detached: the finalizer was removed externally and the driver returned NotFound", "volume", s.key.Handle, "node", s.key.Node, "nodeID", nodeID, "reason", err.Error())
	case err != nil:
		return fmt.Errorf("unpublishing volume: %w", err)
	case inUse:
		return c.switchNodeID(ctx, lock)
	}
	return nil
}

// switchNodeID replaces the node ID of the intent with the node's current ID, so that the next step is a
// publish. If the write fails, the old ID is unpublished once more.
func (c *Controller) switchNodeID(ctx context.Context, lock *keyLock) error {
	s := lock.step
	va, _, _, ok := c.ledger.lookup(s.va.UID)
	if !ok || !toRef(&ref{va: va}).wanted() {
		return errChanged
	}

	if _, err := c.writeIntent(ctx, va, s.facts.nodeID, s.key.Handle); err != nil {
		return err
	}
	lock.begin(Uncertain, func(e *keyEntry) { e.nodeID = s.facts.nodeID })
	return nil
}

// unpublishSecrets adds the PersistentVolume's secret to the request, unless the PersistentVolume is gone.
func (c *Controller) unpublishSecrets(ctx context.Context, k volume.Key, req *csi.ControllerUnpublishVolumeRequest) error {
	name := c.ledger.sourceFor(k)
	pv, err := c.source(name)
	switch {
	case apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return fmt.Errorf("reading volume %s: %w", name, err)
	case pv.Spec.CSI == nil || pv.Spec.CSI.VolumeHandle != string(k.Handle):
		return nil
	}

	req.Secrets, err = c.secrets(ctx, pv)
	return err
}

// handOver leaves the volume to another node that the driver knows by the same ID.
func (c *Controller) handOver(ctx context.Context, lock *keyLock) {
	s := lock.step
	klog.FromContext(ctx).Info("Not unpublishing a volume: it is attached to another node that has the same ID", "volume", s.key.Handle, "node", s.key.Node, "nodeID", s.nodeID)
	lock.end(Absent, nil, Late{}, nil, func(*history) {})
}

// removeFinalizer executes Release. If other finalizers remain, it also clears status.attached.
func (c *Controller) removeFinalizer(ctx context.Context, lock *keyLock) error {
	va := lock.step.va

	// A write of the finalizer that got no answer may have succeeded, so the API server decides.
	if !slices.Contains(va.Finalizers, c.finalizer) {
		live, err := c.liveVA(ctx, va.Name, va.UID)
		if err != nil {
			return err
		}
		va = live
	}

	if slices.Contains(va.Finalizers, c.finalizer) {
		got, err := c.patchVA(ctx, va, thisVersion, object{"finalizers": without(va.Finalizers, c.finalizer)}, nil)
		if err != nil {
			return fmt.Errorf("removing finalizer: %w", err)
		}
		va = got
	}

	if len(va.Finalizers) == 0 {
		c.ledger.setIntent(va.UID, false)
		c.ledger.markGone(va.UID)
		return nil
	}

	_, err := c.patchVA(ctx, va, anyVersion, nil, object{"attached": false, "detachError": nil, "attachmentMetadata": nil}, "status")
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("the volume is detached, but updating the status failed: %w", err)
	}

	// Clear the intent last, so that a failed status write is retried.
	c.ledger.setIntent(va.UID, false)
	return nil
}
