package attach

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

var (
	// errChanged means that the step was based on stale data, and must be decided again.
	errChanged = errors.New("the VolumeAttachment or its node has changed")
	// errHeld means that the Node has a hold of which the informer does not know yet.
	errHeld = errors.New("the Node is held for a fenced volume")
)

// publish executes Publish and Republish: write the intent, call the driver, commit.
func (c *Controller) publish(ctx context.Context, lock *keyLock) error {
	if c.draining() {
		return errDraining // an intent without a call would only delay the next leader
	}

	s := lock.step
	pv, err := c.attachablePV(s)
	if err != nil {
		return err
	}

	// A VolumeAttachment that Decide did not know of may have the volume on another node.
	foundOthers := c.resolveUsers(pv)
	if foundOthers {
		return errChanged
	}

	nodeID, err := c.nodeID(s.key.Node)
	if err != nil {
		return err
	}
	if nodeID != s.facts.nodeID {
		return errChanged // Decide may not allow a publish with the new ID
	}

	req, err := c.publishRequest(ctx, pv, nodeID)
	if err != nil {
		return err
	}

	if err := c.protectPV(ctx, pv); err != nil {
		return err
	}
	va, err := c.ensureIntent(ctx, s, nodeID)
	if err != nil {
		return err
	}

	// The next leader takes status.attached to mean that no publish is running. A republish, or an earlier late
	// publish, breaks that rule. Without the annotation, that leader's detach could be overtaken by the publish.
	if va.Status.Attached || s.late.Publish {
		if err := c.markUncertain(ctx, va, uncertainPublish); err != nil {
			return err
		}
	}

	metadata, err := c.callPublish(ctx, lock, req)
	if err != nil {
		return err
	}

	if err := c.commit(ctx, va, metadata); err != nil {
		return fmt.Errorf("the volume is attached, but updating the status failed: %w", err)
	}
	return nil
}

// attachablePV returns the PersistentVolume of a step, or an error if it must not be published.
func (c *Controller) attachablePV(s step) (*v1.PersistentVolume, error) {
	pv, err := c.sourceOf(s.va)
	if err != nil {
		return nil, fmt.Errorf("reading the volume to attach: %w", err)
	}

	if err := c.validatePV(pv); err != nil {
		return nil, err
	}
	if pv.DeletionTimestamp != nil {
		return nil, fmt.Errorf("PersistentVolume %s is being deleted", pv.Name)
	}
	if pv.Spec.CSI.VolumeHandle != string(s.key.Handle) {
		return nil, fmt.Errorf("PersistentVolume %s was recreated for another volume", pv.Name)
	}
	return pv, nil
}

// resolveUsers resolves VolumeAttachments that arrived before their PersistentVolume, and reports
// whether there were any. One of them may have the volume on another node.
func (c *Controller) resolveUsers(pv *v1.PersistentVolume) (found bool) {
	for _, va := range c.ledger.unresolvedUsersOf(pv.Name) {
		if res, err := c.resolve(va); err == nil {
			c.ledger.observe(va, res)
			c.enqueue(item{key: res.key}, withoutBackoff)
			found = true
		}
	}
	return found
}

// ensureIntent makes sure that the live VolumeAttachment has our finalizer, the node ID and the handle, and that it
// may be published. It returns the newest version.
func (c *Controller) ensureIntent(ctx context.Context, s step, nodeID string) (*storagev1.VolumeAttachment, error) {
	va := s.va

	// A first publish writes the intent, and that write fails if the cache is stale. A repeated publish may write
	// nothing, so it reads from the API server: otherwise it could undo a fence that the cache has not seen.
	again := s.Kind == Republish || c.hasIntent(va, nodeID, s.key.Handle)
	if again {
		live, err := c.liveVA(ctx, va.Name, va.UID)
		if err != nil {
			return nil, err
		}
		if live.DeletionTimestamp != nil || volume.Fenced(live) {
			return nil, errChanged
		}
		va = live
	}

	// This leader's first publish to a node also reads the hold live: the informer may not have the
	// previous leader's last write yet.
	if again || !c.ledger.holdKnown(s.key.Node) {
		held, err := c.liveHold(ctx, s.key)
		if err != nil {
			return nil, err
		}
		// The node may still have a mount from before a fence, which would write again once the volume is back.
		if held {
			return nil, errHeld
		}
	}

	if c.hasIntent(va, nodeID, s.key.Handle) {
		return va, nil
	}
	return c.writeIntent(ctx, va, nodeID, s.key.Handle)
}

// callPublish calls the driver, records the outcome, and returns the publish context.
func (c *Controller) callPublish(ctx context.Context, lock *keyLock, req *csi.ControllerPublishVolumeRequest) (map[string]string, error) {
	call, ended, err := c.startCall(ctx)
	if err != nil {
		return nil, err
	}
	defer ended()

	lock.begin(Publishing, func(e *keyEntry) {
		e.nodeID = req.NodeId
		e.source = sourceName(lock.step.va)
		e.exclusive = e.exclusive || lock.step.facts.exclusive
		e.orphan = false
	})

	resp, err := c.cfg.Driver.ControllerPublish(c.withMigrated(call, sourceName(lock.step.va)), req)
	c.finishCall(err)

	outcome := volume.OutcomeOf(err)
	// resp is nil after an error, so it is read only through its getter.
	lock.end(AfterPublish(lock.before, outcome), resp.GetPublishContext(), Late{Publish: true}, err, func(p *history) { p.published(outcome) })
	c.metrics.operations.WithLabelValues("publish", string(outcome)).Inc()

	if err != nil {
		return nil, fmt.Errorf("publishing volume: %w", err)
	}
	return resp.GetPublishContext(), nil
}

// markAttached executes Commit: it writes intent and status for a volume that is already published.
func (c *Controller) markAttached(ctx context.Context, lock *keyLock) error {
	s := lock.step
	va := s.va
	nodeID := s.nodeID
	if nodeID == "" && !slices.Contains(va.Finalizers, c.finalizer) {
		nodeID = s.facts.nodeID
		if nodeID == "" {
			return fmt.Errorf("volume on node %s: %w", s.key.Node, errNoNodeID)
		}
	}

	if nodeID != "" && !c.hasIntent(va, nodeID, s.key.Handle) {
		written, err := c.writeIntent(ctx, va, nodeID, s.key.Handle)
		if err != nil {
			return err
		}
		va = written
	}

	if s.exclusive {
		lock.markExclusive()
	}

	if va.Status.Attached {
		return c.clearUncertain(ctx, va, s.late)
	}

	if s.late.Publish {
		// After the commit, only the annotation warns the next leader of the late publish.
		if err := c.markUncertain(ctx, va, uncertainPublish); err != nil {
			return err
		}
	}

	if err := c.commit(ctx, va, s.metadata); err != nil {
		return fmt.Errorf("the volume is attached, but updating the status failed: %w", err)
	}
	return nil
}
