package attach

import (
	"context"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/text"
)

// maxMessage is the longest message, in bytes, that the API server takes in a
// VolumeError.
const maxMessage = 1024

// volumeError renders an error for the status.
func volumeError(now metav1.Time, err error) *storagev1.VolumeError {
	verr := &storagev1.VolumeError{Time: now, Message: text.Truncate(err.Error(), maxMessage)}
	if code, ok := codeOf(err); ok {
		verr.ErrorCode = new(int32(code))
	}
	return verr
}

// report shows an error in the VolumeAttachment's status and as an event, once
// for as long as it stays the same. It tells whether it was news, and why it could
// not be written.
func (c *Controller) report(ctx context.Context, va *storagev1.VolumeAttachment, detach bool, err error) (news bool, unwritten error) {
	known := va.Status.AttachError
	if detach {
		known = va.Status.DetachError
	}
	if next := volumeError(metav1.Time{}, err); known != nil && known.Message == next.Message && ptr.Equal(known.ErrorCode, next.ErrorCode) {
		return false, nil
	}
	return c.reportAttempt(ctx, va, detach, err)
}

// reportAttempt is report for an error of a call that is made again: its time is that of
// the last attempt. The caller must back off, since the write brings the item back.
func (c *Controller) reportAttempt(ctx context.Context, va *storagev1.VolumeAttachment, detach bool, err error) (news bool, unwritten error) {
	verr := volumeError(metav1.NewTime(c.cfg.Clock.Now()), err)
	field, reason := "attachError", ReasonAttachFailed
	if detach {
		field, reason = "detachError", ReasonDetachFailed
	}
	if !c.cfg.IsLeader() {
		return false, nil
	}
	c.tell(va, v1.EventTypeWarning, reason, verr.Message)
	// A null code takes away one of an earlier error, which a merge would keep.
	patch := object{"time": verr.Time, "message": verr.Message, "errorCode": verr.ErrorCode}
	_, unwritten = c.patchVA(ctx, va, false, nil, object{field: patch}, "status")
	if apierrors.IsNotFound(unwritten) || apierrors.IsConflict(unwritten) {
		return true, nil // another one, or none: nobody is to be told
	}
	if unwritten != nil {
		klog.FromContext(ctx).Error(unwritten, "Failed to show an error in the status", "volumeAttachment", klog.KObj(va), "error", verr.Message)
	}
	return true, unwritten
}

// commit records that the volume is attached, and with which publish context.
// It is bound to the UID alone: it is true whatever else has been written
// meanwhile.
func (c *Controller) commit(ctx context.Context, va *storagev1.VolumeAttachment, metadata map[string]string) error {
	fields := object{}
	for k := range va.Status.AttachmentMetadata {
		fields[k] = nil
	}
	for k, v := range metadata {
		fields[k] = v
	}
	st := object{"attached": true, "attachError": nil, "attachmentMetadata": fields}
	if len(fields) == 0 {
		st["attachmentMetadata"] = nil
	}
	_, err := c.patchVA(ctx, va, false, nil, st, "status")
	return err
}
