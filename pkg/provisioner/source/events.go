package source

import (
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
	if claim != nil && p.cfg.Recorder != nil {
		p.cfg.Recorder.Eventf(claim, v1.EventTypeNormal, ReasonSourceKept, "Deletion is blocked until claim %s, a clone of this claim, has its volume or is deleted", clone)
	}
}

// recheckAfter returns when to recheck a source that an intent needs. If the source is being deleted, it gets an
// event after a few minutes and then every half hour.
func (p *Protection) recheckAfter(k key, obj *unstructured.Unstructured) time.Duration {
	requeueAfter := p.rechecks.When(k)
	if p.rechecks.NumRequeues(k)%checksPerEvent == checksUntilEvent && obj.GetDeletionTimestamp() != nil && p.cfg.Recorder != nil {
		p.cfg.Recorder.Event(obj, v1.EventTypeWarning, ReasonSourceKept, "Deletion is blocked: the driver may still be copying this data source for a deleted claim. Check the driver's log")
	}
	return requeueAfter
}
