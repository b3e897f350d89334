package attach

import (
	"context"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
)

// maxMessage is the API server's limit for a VolumeError message, in bytes.
const maxMessage = 1024

func volumeError(now metav1.Time, err error) *storagev1.VolumeError {
	verr := &storagev1.VolumeError{Time: now, Message: text.Truncate(err.Error(), maxMessage)}
	if code, ok := codeOf(err); ok {
		verr.ErrorCode = new(int32(code))
	}
	return verr
}

// Values of the argument detach of reportError.
const asAttachError = false

// reportError writes an error to the status and records an event, unless the status already has it.
func (c *Controller) reportError(ctx context.Context, va *storagev1.VolumeAttachment, detach bool, err error) (fresh bool, writeErr error) {
	known := va.Status.AttachError
	if detach {
		known = va.Status.DetachError
	}

	next := volumeError(metav1.Time{}, err)
	unchanged := known != nil && known.Message == next.Message && ptr.Equal(known.ErrorCode, next.ErrorCode)
	if unchanged {
		return false, nil
	}
	return c.reportAttempt(ctx, va, detach, err)
}

// reportAttempt is like reportError, but always writes, so the status has the time of the last attempt.
// The caller must back off, because the write requeues the item.
func (c *Controller) reportAttempt(ctx context.Context, va *storagev1.VolumeAttachment, detach bool, err error) (fresh bool, writeErr error) {
	verr := volumeError(metav1.NewTime(c.cfg.Clock.Now()), err)
	field := "attachError"
	reason := ReasonAttachFailed
	if detach {
		field = "detachError"
		reason = ReasonDetachFailed
	}

	if !c.cfg.IsLeader() {
		return false, nil
	}

	c.event(va, v1.EventTypeWarning, reason, verr.Message)

	// An explicit null clears the code of an earlier error.
	patch := object{"time": verr.Time, "message": verr.Message, "errorCode": verr.ErrorCode}
	_, writeErr = c.patchVA(ctx, va, anyVersion, nil, object{field: patch}, "status")
	if apierrors.IsNotFound(writeErr) || apierrors.IsConflict(writeErr) {
		return true, nil // deleted or recreated
	}
	if writeErr != nil && ctx.Err() == nil {
		klog.FromContext(ctx).Error(writeErr, "Failed to write an error to the status", "volumeAttachment", klog.KObj(va), "error", verr.Message)
	}
	return true, writeErr
}

// commit sets status.attached and the publish context. Its only precondition is the UID, because the
// volume is attached regardless of concurrent writes.
func (c *Controller) commit(ctx context.Context, va *storagev1.VolumeAttachment, metadata map[string]string) error {
	// A merge patch keeps the keys that it does not mention, so the old ones are set to null.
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
	_, err := c.patchVA(ctx, va, anyVersion, nil, st, "status")
	return err
}
