package source

import (
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// ReasonSourceKept is the event on a source that is deleted while it is needed.
const ReasonSourceKept = "SourceKept"

// A source that an intent needs gets an event after checksUntilEvent checks, and then every checksPerEvent.
const checksUntilEvent, checksPerEvent = 10, 30

// reportPendingClone names the clone that blocks the deletion of a claim. claim is nil for a snapshot.
func (p *Protection) reportPendingClone(claim *v1.PersistentVolumeClaim, clone string) {
	if claim == nil || p.cfg.Recorder == nil {
		return
	}

	// A ReferenceGrant lets another namespace read this claim. It does not let this one see the other's claims.
	subject := "a claim of another namespace"
	if strings.HasPrefix(clone, claim.Namespace+"/") {
		subject = "claim " + clone
	}
	p.cfg.Recorder.Eventf(claim, v1.EventTypeNormal, ReasonSourceKept, "Deletion is blocked until %s, a clone of this claim, has its volume. %s", subject, lossWarning(claim))
}

// lossWarning says how to keep the data of a claim whose deletion waits for its clones. It is empty for any other claim.
func lossWarning(src *v1.PersistentVolumeClaim) string {
	if !deletionBlocked(src) {
		return ""
	}
	return fmt.Sprintf("Deleting the pending clone lets the deletion of claim %s/%s finish, which can delete the only copy of its data. "+
		"To keep the data, first set persistentVolumeReclaimPolicy of PersistentVolume %s to Retain", src.Namespace, src.Name, src.Spec.VolumeName)
}

// withLossWarning adds lossWarning to an error about a clone of src.
func withLossWarning(src *v1.PersistentVolumeClaim, err error) error {
	if warning := lossWarning(src); warning != "" {
		return fmt.Errorf("%w. %s", err, warning)
	}
	return err
}

// recheckAfter returns when to recheck a source that an intent needs. If the source is being deleted, it gets an
// event after a few minutes and then every half hour.
func (p *Protection) recheckAfter(k key, obj *unstructured.Unstructured) time.Duration {
	requeueAfter := p.rechecks.When(k)
	eventDue := p.rechecks.NumRequeues(k)%checksPerEvent == checksUntilEvent
	if eventDue && obj.GetDeletionTimestamp() != nil && p.cfg.Recorder != nil {
		p.cfg.Recorder.Event(obj, v1.EventTypeWarning, ReasonSourceKept, "Deletion is blocked: the driver may still be copying this data source for a deleted claim. Check the driver's log")
	}
	return requeueAfter
}
