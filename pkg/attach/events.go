package attach

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Reasons of the events on VolumeAttachments.
const (
	ReasonAttachFailed     = "AttachFailed"
	ReasonDetachFailed     = "DetachFailed"
	ReasonWaitingForDetach = "WaitingForDetach"
	ReasonNodeHeld         = "NodeHeld"
	ReasonWaitingForCalls  = "WaitingForCalls"
	ReasonNodeIDUnknown    = "NodeIDUnknown"
	ReasonContradiction    = "DriverContradictsItself"
	// ReasonOrphaned is on the PersistentVolume.
	ReasonOrphaned = "PublishedForNobody"
	// ReasonForeignAttacher means that another attacher is handling the VolumeAttachment.
	ReasonForeignAttacher = "ForeignAttacher"
	// ReasonDeletedInUse means that a user deleted the VolumeAttachment while a Ready node uses the volume.
	ReasonDeletedInUse = "DeletedWhileInUse"
	// ReasonListFailed is on the CSIDriver.
	ReasonListFailed = "ListVolumesFailed"
)

// event records an event and returns true, unless it would repeat a recent one.
func (c *Controller) event(va *storagev1.VolumeAttachment, eventType, reason, message string) (first bool) {
	due := c.ledger.eventDue(va.UID, reason+" "+message)
	if !due {
		return false
	}

	if c.cfg.Recorder != nil {
		c.cfg.Recorder.Event(va, eventType, reason, message)
	}
	return true
}

// eventDue deduplicates events. It is false for unknown VolumeAttachments, whose entries would leak.
func (l *ledger) eventDue(uid types.UID, message string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refs[uid] != nil && l.reported.Due(uid, message, l.now())
}

// reportHoldOff reports that a VolumeAttachment is waiting for late calls. A late unpublish is also
// annotated for the next leader, because the VolumeAttachment that caused it may be gone.
func (c *Controller) reportHoldOff(ctx context.Context, s step) error {
	if s.va == nil {
		return nil
	}

	message := fmt.Sprintf("An unanswered CSI call for this volume, or a call of the previous leader, may still take effect. Waiting up to %v", c.cfg.HoldOff)
	first := c.event(s.va, v1.EventTypeNormal, ReasonWaitingForCalls, message)
	if first {
		c.metrics.held.WithLabelValues("call").Inc()
		klog.FromContext(ctx).Info("Waiting until late calls can no longer take effect", "volumeAttachment", klog.KObj(s.va), "volume", s.key.Handle, "node", s.key.Node, "for", s.wait)
	}

	// Without the annotation, the next leader could publish at once, and the late unpublish would detach the volume
	// under its new pod.
	if s.late.Unpublish && toRef(&ref{va: s.va}).wanted() {
		return c.markUncertain(ctx, s.va, uncertainUnpublish)
	}
	return nil
}

// reportRecord reports that a fence record has blocked a VolumeAttachment for recordReportDelay.
func (c *Controller) reportRecord(ctx context.Context, it item, s step) {
	err := recordError(s.va)
	fresh, writeErr := c.reportError(ctx, s.va, asAttachError, err)
	if writeErr != nil {
		c.backOff(c.queues.attach, it, writeErr)
		return
	}

	c.queues.forget(it)
	if fresh {
		c.metrics.held.WithLabelValues("record").Inc()
		klog.FromContext(ctx).Info("A fence record keeps a volume from being attached", "volumeAttachment", klog.KObj(s.va), "volume", s.key.Handle, "node", s.key.Node, "reason", err.Error())
	}
}

// recordError explains why a VolumeAttachment with a fence record is not attached.
func recordError(va *storagev1.VolumeAttachment) error {
	rec, _, err := volume.FenceRecordOf(va)
	own := slices.ContainsFunc(rec.Targets, func(t volume.Target) bool { return t.VolumeAttachmentUID == va.UID })

	why := "the failover that wrote it has not finished; if none is under way, delete this VolumeAttachment"
	switch {
	case err != nil:
		why = "it cannot be read; delete this VolumeAttachment"
	case !own:
		why = "it was written for another one and is ignored; delete this VolumeAttachment"
	}

	return fmt.Errorf("not attached because of annotation %s: %s (Kubernetes recreates it if a pod needs it)", volume.AnnotationFenced, why)
}

// reportContradiction reports that the driver keeps listing a volume as unpublished, although each republish succeeds.
func (c *Controller) reportContradiction(ctx context.Context, key volume.Key) {
	const message = "The driver still lists the volume as not published to node %s after %d successful republishes. It will be published again and again. Check that ListVolumes returns the IDs that ControllerPublishVolume uses, or set --reconcile-sync=0"
	klog.FromContext(ctx).Info("The driver contradicts itself about where a volume is published", "volume", key.Handle, "node", key.Node)
	for _, va := range c.ledger.attachmentsOf(key) {
		c.event(va, v1.EventTypeWarning, ReasonContradiction, fmt.Sprintf(message, key.Node, repairsInVain))
	}
}

// reportListFailure reports that the driver's publications cannot be read. The event ignores changes of
// the error, which may quote a page token.
func (c *Controller) reportListFailure(ctx context.Context, err error) {
	klog.FromContext(ctx).Error(err, "Cannot compare attachments with the driver")
	if c.cfg.Recorder == nil {
		return
	}
	due := c.listFailure.Due(struct{}{}, struct{}{}, c.cfg.Clock.Now())
	if !due {
		return
	}

	driver := &v1.ObjectReference{APIVersion: storagev1.SchemeGroupVersion.String(), Kind: "CSIDriver", Name: c.cfg.DriverName}
	c.cfg.Recorder.Eventf(driver, v1.EventTypeWarning, ReasonListFailed,
		"Attachments are not compared with the driver: %s. Attach and detach are not affected. Check the driver's log, or set --reconcile-sync=0", text.Truncate(err.Error(), maxMessage/2))
}

// reportOrphan reports on the PersistentVolume that the driver has it on a node without a VolumeAttachment.
func (c *Controller) reportOrphan(ctx context.Context, o orphan, pv *v1.PersistentVolume) {
	next := "detach it in the storage system, or set --detach-orphans"
	if c.cfg.DetachOrphans {
		next = "detaching now (--detach-orphans)"
	}

	message := fmt.Sprintf("The driver has the volume published to node %s (%s), for which there is no VolumeAttachment; %s", o.key.Node, o.nodeID, next)
	klog.FromContext(ctx).Info("A volume is published without a VolumeAttachment", "persistentVolume", klog.KObj(pv), "volume", o.key.Handle, "node", o.key.Node, "nodeID", o.nodeID, "detach", c.cfg.DetachOrphans)
	if c.cfg.Recorder != nil {
		c.cfg.Recorder.Event(pv, v1.EventTypeWarning, ReasonOrphaned, text.Truncate(message, maxMessage))
	}
}
