package outage

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// The critical alert has two sources. Prometheus times the pods that isTimed selects, and pages after five minutes
// whatever happens to our leaders. A leader can bring that page forward, by downPod.pages.

// The times after which a pod that is down fires the critical alert.
const (
	pageIfItStaysAfter     = 90 * time.Second
	pageAfter              = 5 * time.Minute
	pageInMaintenanceAfter = 10 * time.Minute
)

// Timed is a pod whose outage Prometheus times.
type Timed struct {
	Namespace string
	// Workload is the same for the pod and its successors, under every leader.
	Workload string
	Since    time.Time
}

// isTimed reports whether a pod that is down counts towards the five minutes of the alert's rule.
func (t *Tracker) isTimed(o outage, now time.Time) bool {
	switch {
	case t.isWaived(o):
		return false
	case t.isInMaintenance(o):
		return now.Sub(o.since) >= pageInMaintenanceAfter-pageAfter
	}
	return true
}

// isInMaintenance reports whether an outage was announced. That delays no page until after a second writer has started.
func (t *Tracker) isInMaintenance(o outage) bool {
	if !o.announced {
		return false
	}

	fate := t.reader.FateOf(o.pod)
	return !fate.SecondWriter || fate.After >= pageInMaintenanceAfter
}

// workloadOf returns the UID under which Prometheus times an outage. It is that of what outlasts the pod, which is its
// claim or else its controller.
func (t *Tracker) workloadOf(o outage) string {
	claim := t.lastingClaimOf(o.pod)
	isAlone := claim != nil && !slices.ContainsFunc(t.podsOfClaim(claim.Namespace+"/"+claim.Name), move.IsReady)
	isOneOfMany := !isAlone || !podstate.RunsForEver(o.pod)

	switch {
	case o.kind == status.Stuck && !o.gone && isOneOfMany:
		// Otherwise a series of Jobs on one claim, or the rollout of its many replicas, would look like one long outage.
		return string(o.pod.UID)
	case claim != nil:
		return string(claim.UID)
	}
	return string(cmp.Or(podstate.OwnerOf(o.pod).UID, o.pod.UID))
}

// lastingClaimOf returns the first of a pod's claims that is not deleted with it, or nil. It prefers one that is not shared.
func (t *Tracker) lastingClaimOf(pod *v1.Pod) (first *v1.PersistentVolumeClaim) {
	for _, claim := range t.reader.ClaimsOf(pod) {
		switch {
		case metav1.IsControlledBy(claim, pod):
			continue // the claim of an ephemeral volume goes with its pod
		case !slices.Contains(claim.Spec.AccessModes, v1.ReadWriteMany):
			return claim
		case first == nil:
			first = claim
		}
	}
	return first
}

// downPod has the facts by which a leader pages for a pod that is down.
type downPod struct {
	downFor time.Duration
	// stays is true if the pod is not going to be moved as things stand: the move is refused, a step keeps failing, or a
	// circuit breaker is open or half-open.
	stays         bool
	inMaintenance bool
	// workloadAtFault is true if there is evidence that the pod's own spec or program keeps it down.
	workloadAtFault bool
}

// pages reports whether the pod fires the critical alert. It does not ask whether the outage would end by itself: a
// page too many is far better than one too few.
func (p downPod) pages() bool {
	switch {
	case p.workloadAtFault:
		return false
	case p.inMaintenance:
		return p.downFor >= pageInMaintenanceAfter
	case p.stays:
		return p.downFor >= pageIfItStaysAfter
	default:
		return p.downFor >= pageAfter
	}
}
