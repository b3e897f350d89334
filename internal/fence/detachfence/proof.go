// Package detachfence cuts a node off from a volume through the driver's own attacher. hacontroller writes the fence
// record and Finalizer on the VolumeAttachment. This package deletes the attachment, and waits for the attacher.
//
//	proof.go       says which attachments can be fenced, and what proves a detach
//	closenode.go   waits until no other volume can arrive on the node
//	fence.go       deletes an attachment, and waits for the proof
//	thaw.go        finds a frozen attacher that could undo a detach; terms.go remembers where the attachers have led
//	keepoff.go     says which nodes get no new attachments of a driver
//	controller.go  stores those for the admission policy
//	policy.go      checks that the policy is in force
//	status.go      reports problems and waits
//	cleanup.go     removes what an uninstall would leave behind
package detachfence

import (
	"fmt"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
)

// Version 1 of what the fence stores on a VolumeAttachment, beside the fence record.
const (
	// Finalizer keeps a deleted attachment, which then shows the proof and blocks its own re-creation.
	Finalizer = "ha-sidecar.io/detach-fence"
	// AnnotationRetry changes to end the attacher's backoff. Its value is never read.
	AnnotationRetry = "ha-sidecar.io/detach-retry"
)

func attacherFinalizer(va *storagev1.VolumeAttachment) string {
	return "external-attacher/" + leader.SanitizeName(va.Spec.Attacher)
}

func hasAttacherFinalizer(va *storagev1.VolumeAttachment) bool {
	return slices.Contains(va.Finalizers, attacherFinalizer(va))
}

func isPinned(va *storagev1.VolumeAttachment) bool { return slices.Contains(va.Finalizers, Finalizer) }

// Accepts returns why the fence cannot begin on an attachment, or nil.
func Accepts(va *storagev1.VolumeAttachment) error {
	if va.DeletionTimestamp != nil {
		return fmt.Errorf("its VolumeAttachment %s is being deleted already, and so cannot keep the proof of a detach", va.Name)
	}
	if !hasAttacherFinalizer(va) {
		return fmt.Errorf("its VolumeAttachment %s lacks the finalizer %s, so a detach would not call the driver", va.Name, attacherFinalizer(va))
	}
	return nil
}

// Acknowledged reports whether the attacher has detached an attachment that was accepted. It makes both changes only
// after the driver's OK. Neither is enough: users strip finalizers, and an attach that timed out is not attached.
func Acknowledged(va *storagev1.VolumeAttachment) bool {
	return va.DeletionTimestamp != nil && !hasAttacherFinalizer(va) && !va.Status.Attached
}

// Proves reports whether va, which may be nil, proves the detach of the attachment with that UID.
func Proves(va *storagev1.VolumeAttachment, uid types.UID) bool {
	return !isLost(va, uid) && Acknowledged(va)
}

// isLost reports whether an attachment has vanished or was replaced, neither of which says why.
func isLost(va *storagev1.VolumeAttachment, uid types.UID) bool { return va == nil || va.UID != uid }

// isUnconfirmed reports whether only the attacher's first change was made. No attacher resumes from there.
func isUnconfirmed(va *storagev1.VolumeAttachment) bool {
	return !hasAttacherFinalizer(va) && !Acknowledged(va)
}
