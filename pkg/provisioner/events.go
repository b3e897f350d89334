package provisioner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"
	"uuid"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
)

// Reasons of events.
const (
	ReasonProvisioning        = "Provisioning"
	ReasonProvisioned         = "ProvisioningSucceeded"
	ReasonProvisioningFailed  = "ProvisioningFailed"
	ReasonCleanupFailed       = "ProvisioningCleanupFailed"
	ReasonVolumeFailedDelete  = "VolumeFailedDelete"
	ReasonVolumeDelete        = "VolumeDelete"
	ReasonVolumeDeleteRefused = "VolumeDeleteRefused"
	// These two are not among external-provisioner's reasons.
	ReasonSourceUnprotected = "SourceUnprotected"
	ReasonJournalUnreadable = "JournalUnreadable"
)

// missingPVGrace delays the event about a missing PersistentVolume, which may be about to be
// created.
const missingPVGrace = time.Minute

type object interface {
	runtime.Object
	metav1.Object
}

// startRecorder gives the controller its own recorder, and returns a function that stops it.
func (ctrl *ProvisionController) startRecorder(ctx context.Context) func() {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}

	b := record.NewBroadcaster(record.WithContext(ctx))
	b.StartRecordingToSink(&typedcorev1.EventSinkImpl{Interface: ctrl.client.CoreV1().Events("")})
	ctrl.recorder = b.NewRecorder(scheme.Scheme, v1.EventSource{Component: fmt.Sprintf("%s %s %s", ctrl.name, host, uuid.New().String())})
	return b.Shutdown
}

// reportOnce emits an event about a lasting state, unless the object has had the same one recently.
func (ctrl *ProvisionController) reportOnce(obj object, eventType, reason, message string) {
	if ctrl.reported.Due(obj.GetUID(), message, ctrl.clock.Now()) {
		ctrl.recorder.Event(obj, eventType, reason, message)
	}
}

// reportFailure counts err, reports it on the claim and returns it.
func (ctrl *ProvisionController) reportFailure(claim *v1.PersistentVolumeClaim, err error) error {
	ctrl.countProvisionFailed(claim)
	ctrl.recorder.Event(claim, v1.EventTypeWarning, ReasonProvisioningFailed, err.Error())
	return err
}

// reportForbiddenRead reports a missing read permission. Other read errors are transient or affect
// all objects, and are only logged.
func (ctrl *ProvisionController) reportForbiddenRead(obj object, reason string, err error) {
	if read, ok := errors.AsType[readError](err); ok && apierrors.IsForbidden(read) {
		ctrl.reportOnce(obj, v1.EventTypeWarning, reason, err.Error())
	}
}

// withPermissionHint adds the missing permission to a Forbidden error.
func withPermissionHint(err error, what string) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%w; allow %s", err, what)
	}
	return err
}

// reportNotStarted reports why the controller has not started, on the objects that wait for it. It
// skips objects that another process may handle, which would get one event from each process.
func (ctrl *ProvisionController) reportNotStarted(ctx context.Context, reason string) {
	for _, obj := range ctrl.claimInformer.GetStore().List() {
		claim, ok := obj.(*v1.PersistentVolumeClaim)
		if ok && ctrl.rules.ourClaim(claim) && claim.DeletionTimestamp == nil && ctrl.ownsClaim(ctx, claim) {
			ctrl.reportOnce(claim, v1.EventTypeWarning, ReasonProvisioningFailed, reason)
		}
	}

	for _, obj := range ctrl.volumeInformer.GetStore().List() {
		pv, ok := obj.(*v1.PersistentVolume)
		if ok && ctrl.rules.shouldDelete(pv) && ctrl.ownsVolume(ctx, pv) {
			ctrl.reportOnce(pv, v1.EventTypeWarning, ReasonVolumeFailedDelete, reason)
		}
	}
}

// reportUnbindable reports and returns an error if the claim will never be bound to pv, which has
// the name that the claim's own PersistentVolume would get.
func (ctrl *ProvisionController) reportUnbindable(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) error {
	switch {
	case !claimedBy(pv, claim):
		return ctrl.reportFailure(claim, fmt.Errorf("PersistentVolume %s exists already and is not this claim's: nothing is provisioned until it is removed", pv.Name))
	case pv.DeletionTimestamp == nil:
		return nil
	case pv.Status.Phase == v1.VolumeBound:
		return ctrl.reportFailure(claim, fmt.Errorf("PersistentVolume %s is being deleted, and so the claim is not bound to it: set the claim's spec.volumeName to %[1]s to use it nevertheless", pv.Name))
	case ctrl.rules.stuckReason(pv) != "":
		return ctrl.reportFailure(claim, fmt.Errorf("PersistentVolume %s is being deleted: set its persistentVolumeReclaimPolicy to Retain, and the claim gets a new one with the same volume", pv.Name))
	default:
		return nil
	}
}

// wantsMissingPV reports whether a claim of one of our classes names a PersistentVolume that does
// not exist.
func (ctrl *ProvisionController) wantsMissingPV(claim *v1.PersistentVolumeClaim) bool {
	if claim.Spec.VolumeName == "" || claim.Status.Phase != v1.ClaimPending || claim.DeletionTimestamp != nil {
		return false
	}

	if _, err := ctrl.volumes.Get(claim.Spec.VolumeName); !apierrors.IsNotFound(err) {
		return false
	}

	class := ctrl.cachedClass(claim)
	return class != nil && ctrl.rules.ours(class.Provisioner)
}

// reportMissingPV emits an event if wantsMissingPV is true, because no other component does.
func (ctrl *ProvisionController) reportMissingPV(ctx context.Context, claim *v1.PersistentVolumeClaim) error {
	if !ctrl.wantsMissingPV(claim) {
		return nil
	}

	// kube-controller-manager names no provisioner for a claim with spec.volumeName.
	annotated := claim.DeepCopy()
	metav1.SetMetaDataAnnotation(&annotated.ObjectMeta, AnnotationStorageProvisioner, ctrl.name)
	if !ctrl.ownsClaim(ctx, annotated) {
		return nil
	}

	message := fmt.Sprintf("PersistentVolume %s does not exist, and spec.volumeName of the claim asks for it: create it, or make the claim again without spec.volumeName to have a volume provisioned", claim.Spec.VolumeName)
	now := ctrl.clock.Now()
	if remaining := claim.CreationTimestamp.Add(missingPVGrace).Sub(now); remaining > 0 {
		return &requeueError{reason: message, after: remaining}
	}

	ctrl.reportOnce(claim, v1.EventTypeWarning, ReasonProvisioningFailed, message)
	return &requeueError{reason: message, after: events.RepeatAfter}
}

// refuseDeletion reports why a volume is not deleted, and requeues its PersistentVolume. message must name no claim,
// because Kubernetes stores the events of a PersistentVolume in the namespace default.
func (ctrl *ProvisionController) refuseDeletion(pv *v1.PersistentVolume, message string) error {
	ctrl.reportOnce(pv, v1.EventTypeWarning, ReasonVolumeDeleteRefused, message)
	return &requeueError{reason: message, after: pollInterval}
}

// waitForDetach reports that a volume is still attached, and requeues its PersistentVolume.
func (ctrl *ProvisionController) waitForDetach(pv *v1.PersistentVolume, by string) error {
	ctrl.reportOnce(pv, v1.EventTypeNormal, ReasonVolumeDelete, "The volume is deleted once it is detached: "+by)
	return &requeueError{reason: (&InUseError{Reason: by}).Error(), after: pollInterval}
}

// claimedMessage explains how a claim blocks the deletion of a Released PersistentVolume, and what
// to do. toDelete is the advice for a user who wants the volume deleted.
func claimedMessage(pv *v1.PersistentVolume, claim *v1.PersistentVolumeClaim, toDelete string) string {
	ref := pv.Spec.ClaimRef
	const asks = "The volume is not deleted: the claim with the UID %s asks for PersistentVolume %s by spec.volumeName, but %s. To give the volume to the claim, %s; to have the volume deleted, %s"

	switch {
	case ref == nil, ref.UID == "", ref.UID == claim.UID:
		// kube-controller-manager had not seen the claim yet, and is about to bind it.
		return fmt.Sprintf("The volume is not deleted: PersistentVolume %s is Released, yet its claim exists", pv.Name)
	case ref.Namespace == claim.Namespace && ref.Name == claim.Name:
		return fmt.Sprintf(asks, claim.UID, pv.Name, "the uid in its spec.claimRef is that of an earlier claim",
			// Removing the uid is not enough: a claim that was exported while bound would stay Lost.
			fmt.Sprintf(`set that uid to the claim's (kubectl patch pv %s -p '{"spec":{"claimRef":{"uid":"%s"}}}')`, pv.Name, claim.UID), toDelete)
	default:
		return fmt.Sprintf(asks, claim.UID, pv.Name, "its spec.claimRef names another claim, which is gone",
			fmt.Sprintf(`remove claimRef (kubectl patch pv %s --type=json -p '[{"op":"remove","path":"/spec/claimRef"}]')`, pv.Name), toDelete)
	}
}
