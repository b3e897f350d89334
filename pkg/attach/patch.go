package attach

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// AnnotationHandle records on a VolumeAttachment which volume was published. It is part of the intent,
// so the volume can be unpublished even if its PersistentVolume is deleted or replaced.
const AnnotationHandle = "ha-sidecar.io/volume-handle"

// AnnotationDoubt on a VolumeAttachment warns the next leader of an uncertain call that the other fields
// do not reveal. See LateCalls.
const AnnotationDoubt = "ha-sidecar.io/in-doubt"

// Values of AnnotationDoubt. Only an unpublish can make status.attached wrong.
const (
	uncertainPublish   = "publish"
	uncertainUnpublish = "unpublish"
)

// FinalizerName returns the finalizer of VolumeAttachments and PersistentVolumes. It matches
// external-attacher's, so either can replace the other.
func FinalizerName(driver string) string { return "external-attacher/" + leader.SanitizeName(driver) }

func without(finalizers []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(finalizers), func(f string) bool { return f == name })
}

var errNotLeader = errors.New("no longer the leader")

// object is a JSON object in a merge patch.
type object = map[string]any

// checkLeader must precede each write and each CSI call. A process that has lost the lease could otherwise undo what
// the new leader does.
func (c *Controller) checkLeader() error {
	if !c.cfg.IsLeader() {
		return errNotLeader
	}
	return nil
}

// Values of the argument exact of patchVA.
const thisVersion, anyVersion = true, false

// patchVA merge-patches a VolumeAttachment and records the result in the ledger. The UID is a
// precondition and, if exact, so is the resource version. Finalizer patches must be exact, because a
// merge patch replaces the whole list.
func (c *Controller) patchVA(ctx context.Context, va *storagev1.VolumeAttachment, exact bool, meta object, status object, subresources ...string) (*storagev1.VolumeAttachment, error) {
	if err := c.checkLeader(); err != nil {
		return nil, err
	}

	if meta == nil {
		meta = object{}
	}
	meta["uid"] = va.UID
	if exact {
		meta["resourceVersion"] = va.ResourceVersion
	}
	patch := object{"metadata": meta}
	if status != nil {
		patch["status"] = status
	}
	body, err := json.Marshal(patch)
	if err != nil {
		return nil, fmt.Errorf("encoding patch: %w", err)
	}

	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	// Before 1.33 the API server does not know errorCode, and would answer each one with a warning.
	options := metav1.PatchOptions{FieldManager: fieldManager, FieldValidation: metav1.FieldValidationIgnore}
	got, err := c.cfg.Client.StorageV1().VolumeAttachments().Patch(ctx, va.Name, types.MergePatchType, body, options, subresources...)
	if err != nil {
		return nil, err
	}

	c.ledger.observeWrite(got)
	return got, nil
}

// writeIntent writes the intent, which is our finalizer, the node ID and the handle, in one patch. Success proves
// that va was the live version, and so neither deleted nor fenced.
func (c *Controller) writeIntent(ctx context.Context, va *storagev1.VolumeAttachment, nodeID string, handle volume.Handle) (*storagev1.VolumeAttachment, error) {
	meta := object{"annotations": object{volume.AnnotationNodeID: nodeID, AnnotationHandle: handle}}
	had := slices.Contains(va.Finalizers, c.finalizer)
	if !had {
		meta["finalizers"] = append(slices.Clone(va.Finalizers), c.finalizer)
	}

	c.ledger.setIntent(va.UID, true)
	got, err := c.patchVA(ctx, va, thisVersion, meta, nil)
	if err != nil {
		// After any other error the finalizer may have been written, so the ledger keeps the intent.
		if !had && refusedWrite(err) {
			c.ledger.setIntent(va.UID, false)
			c.suspect(va) // another attacher may have won the race
		}
		return nil, fmt.Errorf("writing finalizer and node ID: %w", err)
	}
	return got, nil
}

// markUncertain sets AnnotationDoubt before a call that the next leader could not otherwise infer.
func (c *Controller) markUncertain(ctx context.Context, va *storagev1.VolumeAttachment, call string) error {
	// An uncertain unpublish is the stronger warning, and must not be overwritten.
	if was := va.Annotations[AnnotationDoubt]; was == call || was == uncertainUnpublish {
		return nil
	}

	if _, err := c.patchVA(ctx, va, anyVersion, object{"annotations": object{AnnotationDoubt: call}}, nil); err != nil {
		return fmt.Errorf("marking the attachment as uncertain: %w", err)
	}
	return nil
}

// clearUncertain removes AnnotationDoubt from an attached volume once no late publish is possible.
func (c *Controller) clearUncertain(ctx context.Context, va *storagev1.VolumeAttachment, late Late) error {
	if !markedUncertain(va) || late.Publish {
		return nil
	}

	if _, err := c.patchVA(ctx, va, anyVersion, object{"annotations": object{AnnotationDoubt: nil}}, nil); err != nil {
		return fmt.Errorf("the volume is attached, but clearing its uncertain state failed: %w", err)
	}
	return nil
}

func markedUncertain(va *storagev1.VolumeAttachment) bool {
	_, ok := va.Annotations[AnnotationDoubt]
	return ok
}

// uncertainCalls parses AnnotationDoubt.
func uncertainCalls(va *storagev1.VolumeAttachment) Late {
	value, ok := va.Annotations[AnnotationDoubt]
	return Late{Publish: ok, Unpublish: ok && value != uncertainPublish}
}

// refusedWrite reports whether an error proves that the write did not happen.
func refusedWrite(err error) bool {
	return errors.Is(err, errNotLeader) || apierrors.IsConflict(err) || apierrors.IsNotFound(err) ||
		apierrors.IsInvalid(err) || apierrors.IsForbidden(err) || apierrors.IsBadRequest(err)
}

// hasIntent reports whether the VolumeAttachment has our finalizer, and records this node ID and this handle.
func (c *Controller) hasIntent(va *storagev1.VolumeAttachment, nodeID string, handle volume.Handle) bool {
	return slices.Contains(va.Finalizers, c.finalizer) && va.Annotations[volume.AnnotationNodeID] == nodeID &&
		va.Annotations[AnnotationHandle] == string(handle)
}

// liveVA reads a VolumeAttachment from the API server. A different UID counts as NotFound.
func (c *Controller) liveVA(ctx context.Context, name string, uid types.UID) (*storagev1.VolumeAttachment, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()

	va, err := c.cfg.Client.StorageV1().VolumeAttachments().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("reading VolumeAttachment: %w", err)
	}
	if va.UID != uid {
		return nil, apierrors.NewNotFound(storagev1.Resource("volumeattachments"), name)
	}

	c.ledger.observeWrite(va)
	return va, nil
}

// liveHold reads from the API server whether the node's hold names a volume as fenced.
func (c *Controller) liveHold(ctx context.Context, k volume.Key) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()

	began := c.cfg.Clock.Now()
	node, err := c.cfg.Client.CoreV1().Nodes().Get(ctx, k.Node, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return c.mayHaveFencedMounts(deletedNode(k.Node)), nil
	case err != nil:
		return false, fmt.Errorf("reading Node %s: %w", k.Node, err)
	}

	held := c.mayHaveFencedMounts(node)
	if !held && !hold.IsRecorded(node, c.cfg.DriverName) {
		c.ledger.markUnheld(k.Node, began)
	}
	return held, nil
}

// isNotFoundVA reports whether err is a NotFound for a VolumeAttachment, and not for a Secret or another object.
func isNotFoundVA(err error) bool {
	var st apierrors.APIStatus
	if !errors.As(err, &st) || !apierrors.IsNotFound(err) {
		return false
	}
	d := st.Status().Details
	return d != nil && d.Kind == storagev1.Resource("volumeattachments").Resource
}
