package health

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// rules are the tracker's part of Config.
type rules struct {
	confirmations int
	confirmAfter  time.Duration
	suspectFor    time.Duration
	suspectMax    time.Duration
}

// transition is a change in the status of one key.
type transition struct {
	from, to Status
}

// tracker is the state machine that turns readings into verdicts. What one source reports about a volume on a node is an
// observation. If a confirmed failure is no longer reported, and no recovery was seen, it ends as a suspicion: that keeps
// the node held for a time, but moves no new pod. The caller passes the time, which must not go backwards.
type tracker struct {
	rules rules

	// entries has the observations and the suspicion of each volume on each node.
	entries map[volume.Key]*entry
	// byOrigin has the keys that each API object reports on, and byNode the keys of entries by their node.
	byOrigin map[origin]sets.Set[volume.Key]
	byNode   map[string]sets.Set[volume.Key]
	// attached are the keys with a VolumeAttachment.
	attached sets.Set[volume.Key]
	// inUse reports whether a pod runs with the volume on the node.
	inUse func(volume.Key) bool
	// isCutOff reports whether a fence keeps a node from its storage.
	isCutOff func(node string) bool
	// repairsWithin is how long a volume's storage may take to repair it by itself, or zero.
	repairsWithin func(volume.Handle) time.Duration
	timers        timers

	// published has the adverse statuses as of the last call of transitions. dirty has the keys that may
	// have changed since.
	published map[volume.Key]Status
	dirty     sets.Set[volume.Key]
	// onFailedNode has the keys whose nodes had failed as of the last call of syncNodeFailures.
	onFailedNode sets.Set[volume.Key]
	// dirtyClaims has the volumes whose claims may need a new status.
	dirtyClaims sets.Set[volume.Handle]
}

func newTracker(r rules) *tracker {
	return &tracker{
		rules:         r,
		entries:       map[volume.Key]*entry{},
		byOrigin:      map[origin]sets.Set[volume.Key]{},
		byNode:        map[string]sets.Set[volume.Key]{},
		attached:      sets.Set[volume.Key]{},
		inUse:         func(volume.Key) bool { return false },
		isCutOff:      func(string) bool { return false },
		repairsWithin: func(volume.Handle) time.Duration { return 0 },
		published:     map[volume.Key]Status{},
		dirty:         sets.Set[volume.Key]{},
		onFailedNode:  sets.Set[volume.Key]{},
		dirtyClaims:   sets.Set[volume.Handle]{},
	}
}

// observeSweep records a sweep. It ignores volumes that are not in asked.
func (t *tracker) observeSweep(s volume.Sweep, asked sets.Set[volume.Handle], now time.Time) {
	named := sets.Set[volume.Key]{}
	for _, r := range mergeReadings(s.Readings) {
		if !asked.Has(r.Key.Handle) {
			continue
		}
		named.Insert(r.Key)
		t.observePolled(r, now)
	}

	// Only a complete list of all unhealthy volumes shows anything about a volume that it omits.
	if !s.Complete || !s.AbnormalOnly {
		return
	}
	for key, e := range t.entries {
		obs := e.observations[origin{source: volume.SourceController}]
		omitted := asked.Has(key.Handle) && !named.Has(key)
		if obs == nil || !omitted {
			continue
		}

		if obs.miss() {
			delete(e.observations, origin{source: volume.SourceController})
			t.claimChanged(key)
		}
		t.markDirty(key)
	}
}

// observePolled records one reading of the controller plugin.
func (t *tracker) observePolled(r volume.Reading, now time.Time) {
	o := origin{source: volume.SourceController}
	state, worst := classify(r.Conditions)
	e := t.entries[r.Key]
	if state == volume.StateHealthy {
		if e == nil {
			return
		}
		if e.observations[o] != nil {
			delete(e.observations, o)
			t.claimChanged(r.Key)
		}
		t.clear(r.Key, o.source)
		return
	}

	obs := t.ensureObservation(r.Key, o)
	if !slices.Equal(obs.conditions, r.Conditions) {
		t.claimChanged(r.Key)
	}
	obs.update(state, worst, r.Conditions, r.Started)
	obs.count(t.rules.confirmations, r.Started, now)
	t.markDirty(r.Key)
}

// restoreConditions records the conditions that the previous leader wrote to a claim. They do not count
// towards confirmation.
func (t *tracker) restoreConditions(key volume.Key, conditions []volume.Condition, now time.Time) {
	state, worst := classify(conditions)
	o := origin{source: volume.SourceController}
	e := t.ensureEntry(key)
	if state == volume.StateHealthy || e.observations[o] != nil {
		return
	}
	e.observations[o] = &observation{state: state, worst: worst, conditions: conditions, since: now}
	t.markDirty(key)
}

// observeObject records all current readings of one API object. Earlier readings that are now missing
// are withdrawn.
func (t *tracker) observeObject(o origin, readings []volume.Reading, now time.Time) {
	reported := sets.Set[volume.Key]{}
	for _, r := range mergeReadings(readings) {
		reported.Insert(r.Key)
		t.observeStored(o, r)
	}

	for key := range t.byOrigin[o] {
		if reported.Has(key) {
			continue
		}
		t.withdraw(key, o, now)
		if t.entries[key] != nil && t.entries[key].observations[o] != nil {
			reported.Insert(key) // withdrawn, but kept
		}
	}

	if len(reported) == 0 {
		delete(t.byOrigin, o)
		return
	}
	t.byOrigin[o] = reported
}

// objectGone records that an object was deleted or has finished. Its confirmed failures become
// suspicions at once, even while the volume is attached: they count against the node, but must not move
// the next pod there.
func (t *tracker) objectGone(o origin, now time.Time) {
	for key := range t.byOrigin[o] {
		// An unconfirmed failure stays suspect until the detach.
		e := t.entries[key]
		obs := e.observations[o]
		unconfirmedFailure := obs.state == volume.StateInaccessible && !obs.confirmed()
		becomesSuspect := unconfirmedFailure && t.attached.Has(key)
		if becomesSuspect && e.suspicion == nil {
			t.setSuspicion(key, *obs, o.source, now, now.Add(t.rules.suspectFor))
		}
	}

	t.observeObject(o, nil, now)
	for key := range t.byOrigin[o] {
		if t.entries[key].observations[o].failing() {
			t.suspect(key, o, now)
			t.markDirty(key)
		}
	}
}

// podIsReadySince turns each withdrawn failure of a pod into a suspicion, if the pod has become Ready after it began. A
// kubelet that has restarted never reports the end of a failure, and after a reboot the pod has a new mount.
func (t *tracker) podIsReadySince(o origin, readyAt, now time.Time) {
	for key := range t.byOrigin[o] {
		if obs := t.entries[key].observations[o]; obs.withdrawn && obs.failing() && readyAt.After(obs.since) {
			t.suspect(key, o, now)
			t.markDirty(key)
		}
	}
}

func (t *tracker) hasObservations(o origin) bool { return len(t.byOrigin[o]) > 0 }

func (t *tracker) hasObservation(o origin, key volume.Key) bool { return t.byOrigin[o].Has(key) }

func (t *tracker) dropObservation(key volume.Key, o origin) {
	delete(t.entries[key].observations, o)
	delete(t.byOrigin[o], key)
	if len(t.byOrigin[o]) == 0 {
		delete(t.byOrigin, o)
	}
}

// observeStored records one reading of an API object. Repeating it confirms nothing, because the status
// may not have been rewritten.
func (t *tracker) observeStored(o origin, r volume.Reading) {
	state, worst := classify(r.Conditions)
	obs := t.ensureObservation(r.Key, o)
	changed := obs.update(state, worst, r.Conditions, r.Started)
	obs.mount = laterMountErrors(obs.mount, r.Mount)
	if changed || o.source == volume.SourceMount { // a mount is tried again once the fence is lifted
		obs.transient = t.isTransient(o.source, r.Key.Node)
	}

	switch {
	case changed && state == volume.StateHealthy:
		t.clear(r.Key, o.source)
	case changed && o.source != volume.SourceNode: // syncNode schedules its own checks
		t.scheduleCheck(r.Key, obs, r.Started.Add(max(t.confirmAfter(r.Key), r.Spread)))
	}
	t.markDirty(r.Key)
}

// confirmAfter is how long a stored report must last. Storage that repairs a volume by itself goes first.
func (t *tracker) confirmAfter(key volume.Key) time.Duration {
	return max(t.rules.confirmAfter, t.repairsWithin(key.Handle))
}

// isTransient is true for a volume that is only stuck, and for a failure that begins behind a fence.
func (t *tracker) isTransient(source volume.Source, node string) bool {
	if source == volume.SourceNode {
		return false
	}
	return source == volume.SourceStuck || t.isCutOff(node)
}

// withdraw records that an object no longer mentions a key, which is not a recovery. An unconfirmed
// observation is dropped, because no live read can confirm it now.
func (t *tracker) withdraw(key volume.Key, o origin, now time.Time) {
	e := t.entries[key]
	if e == nil || e.observations[o] == nil {
		return
	}

	obs := e.observations[o]
	attached := t.attached.Has(key)
	switch {
	case obs.withdrawn:
		return
	case obs.healthy() || !obs.confirmed():
		t.dropObservation(key, o)
	case obs.transient:
		// This failure did not show a lost path: a fence caused it, or the node was only slow to release the volume. If it
		// were kept as in the last case, it would go on counting for suspectFor after its report had ended.
		t.dropObservation(key, o)
	case !attached, e.reportedHealthy(o.source), obs.stalled:
		// The failure must not move another pod if the volume has left the node, or if the same source reports it as healthy
		// there. And a stall is acted on after a time, which must not pass while no source checks the volume.
		t.suspect(key, o, now)
	default:
		obs.withdrawn = true
		obs.due = time.Time{}
		obs.checking = false
		// Long enough to finish a move that this observation started.
		obs.withdrawnUntil = now.Add(t.rules.suspectFor)
		t.timers.set(obs.withdrawnUntil, key)
	}
	t.markDirty(key)
}

// reportedHealthy reports whether any object of the source has a healthy observation.
func (e *entry) reportedHealthy(source volume.Source) bool {
	for o, obs := range e.observations {
		if o.source == source && obs.healthy() {
			return true
		}
	}
	return false
}

// clear handles a healthy reading, which ends the withdrawn observations and the suspicion of the same
// source.
func (t *tracker) clear(key volume.Key, source volume.Source) {
	e := t.entries[key]
	if e == nil {
		return
	}

	for o, obs := range e.observations {
		if o.source == source && obs.withdrawn {
			t.dropObservation(key, o)
		}
	}

	if e.suspicion != nil && e.suspicion.source == source {
		e.suspicion = nil
	}
	if e.suspicion == nil {
		e.incidents = 0
		e.incidentsUntil = time.Time{}
	}
	t.markDirty(key)
}

// forget drops the state of a deleted volume.
func (t *tracker) forget(handle volume.Handle) {
	for key, e := range t.entries {
		if key.Handle != handle {
			continue
		}
		for o := range e.observations {
			t.dropObservation(key, o)
		}
		*e = entry{observations: map[origin]*observation{}}
		t.markDirty(key)
	}
}

func (t *tracker) knows(key volume.Key) bool { return t.entries[key] != nil }

// suspected lists the volumes that have a suspicion from this source on the node.
func (t *tracker) suspected(node string, source volume.Source) []volume.Handle {
	var handles []volume.Handle
	for key := range t.byNode[node] {
		if s := t.entries[key].suspicion; s != nil && s.source == source {
			handles = append(handles, key.Handle)
		}
	}
	slices.Sort(handles)
	return handles
}

func (t *tracker) ensureEntry(key volume.Key) *entry {
	e := t.entries[key]
	if e == nil {
		e = &entry{observations: map[origin]*observation{}}
		t.entries[key] = e
		if t.byNode[key.Node] == nil {
			t.byNode[key.Node] = sets.Set[volume.Key]{}
		}
		t.byNode[key.Node].Insert(key)
	}
	return e
}

func (t *tracker) ensureObservation(key volume.Key, o origin) *observation {
	e := t.ensureEntry(key)
	if e.observations[o] == nil {
		e.observations[o] = &observation{}
	}
	return e.observations[o]
}

func (t *tracker) markDirty(key volume.Key) { t.dirty.Insert(key) }

// claimChanged records that a volume has new conditions from the controller plugin, or a new claim.
func (t *tracker) claimChanged(key volume.Key) {
	if key.Everywhere() {
		t.dirtyClaims.Insert(key.Handle)
	}
}
