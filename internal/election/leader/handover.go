package leader

import (
	"strconv"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// labelSettled marks a clean handover. Its value is the term (leaseTransitions) that ended with no call
// of any leader in flight. Each new holder increments the term, which invalidates the label even if
// that holder is another sidecar and leaves it in place.
const labelSettled = "ha-sidecar.io/settled"

// handoverTTL is how long after the release labelSettled is trusted.
const handoverTTL = time.Minute

// Settled reports a clean handover: the previous leader released the leases with no call in flight.
func (e *Elector) Settled() bool {
	for _, l := range e.locks {
		if !l.previousTermClean() {
			return false
		}
	}
	return true
}

// readHandover records how the previous term ended, just before the lease is acquired. If another
// process holds the lease in between, the acquisition fails.
func (l *watchedLock) readHandover(lease *coordinationv1.Lease) {
	clean := false
	if lease.Spec.LeaseTransitions != nil {
		clean = lease.Labels[labelSettled] == strconv.Itoa(int(*lease.Spec.LeaseTransitions)) && l.justReleased(lease.Spec.RenewTime)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cleanBefore, l.cleanAfter = clean, clean
}

// justReleased reports whether the release is recent. After an older one, an attacher without leader
// election may have run.
func (l *watchedLock) justReleased(at *metav1.MicroTime) bool {
	if at == nil {
		return false
	}
	age := l.clock.Now().Sub(at.Time)
	return -handoverTTL < age && age < handoverTTL
}

func (l *watchedLock) previousTermClean() bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.cleanBefore
}

// setHandover sets whether the release of the leases will mark a clean handover.
func (e *Elector) setHandover(clean bool) {
	for _, l := range e.locks {
		l.mu.Lock()
		l.cleanAfter = clean
		l.mu.Unlock()
	}
}

// labelHandover adds labelSettled to the release if the handover is clean.
func (l *watchedLock) labelHandover(rec resourcelock.LeaderElectionRecord) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cleanAfter {
		l.Labels = labels.Merge(l.Labels, labels.Set{labelSettled: strconv.Itoa(rec.LeaderTransitions)})
	}
}
