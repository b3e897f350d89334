package health

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// attach records that the key has a VolumeAttachment.
func (t *tracker) attach(key volume.Key) { t.attached.Insert(key) }

// detach records that the VolumeAttachment is gone, so the node no longer checks the volume. Confirmed
// failures become a suspicion, and other observations are dropped, except those that a pod still
// reports.
func (t *tracker) detach(key volume.Key, now time.Time) {
	delete(t.attached, key)
	e := t.entries[key]
	if e == nil {
		return
	}

	for _, o := range e.origins() {
		obs := e.observations[o]
		if o.source == volume.SourcePodStatus && !obs.withdrawn {
			continue
		}
		t.suspect(key, o, now)
	}

	if s := e.suspicion; s != nil && !s.observation.confirmed() {
		e.suspicion = nil // An unconfirmed suspicion lasts only until the detach.
	} else if s != nil {
		// Count from the detach: the pod may have ended long before.
		if until := now.Add(t.suspectTime(e.incidents)); until.After(s.until) {
			t.setSuspicion(key, s.observation, s.source, s.began, until)
		}
	}

	t.markDirty(key)
}

// rebooted ends the failures of a node's old mounts. Its kubelet does not report the recovery of a mount that it
// never knew, and a pod that works again must not count as down.
func (t *tracker) rebooted(node string, now time.Time) {
	for key := range t.byNode[node] {
		for o, obs := range t.entries[key].observations {
			switch {
			case o.source == volume.SourceNode, !obs.failing():
				// The node's own failure ends when it renews its Lease, and only a confirmed failure can move a pod.
				continue
			case obs.withdrawn:
				t.suspect(key, o, now)
			case o.source == volume.SourcePodStatus:
				// The kubelet gets the time of one probe to replace the report.
				obs.confirmedAt = time.Time{}
				t.scheduleCheck(key, obs, now.Add(kubeletProbesWithin))
			}
			t.markDirty(key)
		}
	}
}

// suspect drops an observation that will get no more updates. A confirmed failure leaves a suspicion,
// which lasts twice as long as the previous one.
func (t *tracker) suspect(key volume.Key, o origin, now time.Time) {
	e := t.entries[key]
	obs := e.observations[o]
	t.dropObservation(key, o)
	lasting := obs != nil && obs.failing() && !obs.remounts() && !obs.transient
	if !lasting || key.Everywhere() {
		return
	}

	// An observation older than the suspicion belongs to the same incident.
	began := now
	if e.suspicion == nil || obs.since.After(e.suspicion.began) {
		e.incidents++
	} else {
		began = e.suspicion.began
	}

	until := now.Add(t.suspectTime(e.incidents))
	if e.suspicion != nil && e.suspicion.until.After(until) {
		until = e.suspicion.until
	}

	t.setSuspicion(key, *obs, o.source, began, until)
}

// restoreSuspicion recreates a suspicion from a node's hold, so that a new leader does not trust the
// node at once.
func (t *tracker) restoreSuspicion(key volume.Key, source volume.Source, heldAt, until time.Time) {
	e := t.ensureEntry(key)
	if e.suspicion != nil {
		return
	}

	e.incidents = max(e.incidents, 1)
	t.setSuspicion(key, observation{
		state: volume.StateInaccessible,
		worst: volume.Condition{
			Kind:    volume.Inaccessible,
			Reason:  volume.ReasonNodeHeld,
			Message: "the node was held for this volume before this replica became the leader",
		},
		since:       heldAt,
		confirmedAt: heldAt,
	}, source, heldAt, until)
}

func (t *tracker) setSuspicion(key volume.Key, obs observation, source volume.Source, began, until time.Time) {
	e := t.entries[key]
	obs.withdrawn = true
	obs.waiting = ""
	e.suspicion = &suspicion{observation: obs, source: source, began: began, until: until}
	e.incidentsUntil = until.Add(t.rules.suspectMax)
	t.timers.set(until, key)
	t.timers.set(e.incidentsUntil, key)
	t.markDirty(key)
}

func (t *tracker) suspectTime(incidents int) time.Duration {
	return backoff.Exponential(t.rules.suspectFor, t.rules.suspectMax, incidents)
}

// expire ends the withdrawn observations, suspicion and incident count that have timed out.
func (t *tracker) expire(key volume.Key, e *entry, now time.Time) {
	for _, o := range e.origins() {
		if obs := e.observations[o]; obs.withdrawn && !now.Before(obs.withdrawnUntil) {
			t.suspect(key, o, now)
			t.markDirty(key)
		}
	}

	if s := e.suspicion; s != nil && !now.Before(s.until) {
		if !e.reportedHealthy(s.source) && t.isLeftAttached(key) {
			// The node has not unmounted the volume, and moving it needs the verdict.
			t.setSuspicion(key, s.observation, s.source, s.began, now.Add(max(t.rules.suspectFor, time.Second)))
		} else {
			e.suspicion = nil
			t.markDirty(key)
		}
	}

	incidentsExpired := e.incidents > 0 && !now.Before(e.incidentsUntil)
	if e.suspicion == nil && incidentsExpired {
		e.incidents = 0
		e.incidentsUntil = time.Time{}
		t.markDirty(key)
	}
}

func (t *tracker) isLeftAttached(key volume.Key) bool { return t.attached.Has(key) && !t.inUse(key) }

// inUse reports whether a pod that is not being deleted has the volume mounted on the node.
func (m *Monitor) inUse(key volume.Key) bool {
	return slices.ContainsFunc(m.podsUsing(key.Handle), func(pod *v1.Pod) bool {
		return pod.Spec.NodeName == key.Node && pod.DeletionTimestamp == nil && volumesMounted(pod)
	})
}

// podsUsing lists the scheduled, unfinished pods that use the volume.
func (m *Monitor) podsUsing(handle volume.Handle) (pods []*v1.Pod) {
	for _, pv := range m.volumes.of(handle) {
		if claim := m.listers.claimOf(pv); claim != nil {
			pods = append(pods, m.listers.podsByClaim(claim.Namespace+"/"+claim.Name)...)
		}
	}
	return slices.DeleteFunc(pods, func(pod *v1.Pod) bool { return pod.Spec.NodeName == "" || kube.Finished(pod) })
}
