package health

import (
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func inaccessible(key volume.Key, at time.Time) volume.Reading {
	return volume.Reading{Key: key, Started: at, Conditions: []volume.Condition{{Kind: volume.Inaccessible, Reason: "PathsLost"}}}
}

// confirmedPod returns a tracker that has confirmed one pod's failure.
func confirmedPod(t *testing.T, key volume.Key) (*tracker, origin, time.Time) {
	t.Helper()
	tr, o, now := newTracker(testRules), origin{volume.SourcePodStatus, "p"}, t0
	tr.attach(key)
	tr.observeObject(o, []volume.Reading{inaccessible(key, now)}, now)
	now = now.Add(testRules.confirmAfter)
	confirm(t, tr, key, now)
	return tr, o, now
}

func confirm(t *testing.T, tr *tracker, key volume.Key, now time.Time) {
	t.Helper()
	checks := tr.advance(now)
	if len(checks) != 1 {
		t.Fatalf("%d checks, want 1", len(checks))
	}
	tr.verify(checkResult{check: checks[0], readings: []volume.Reading{inaccessible(key, now)}}, now)
	tr.transitions()
	if v := tr.published[key]; !v.FailsFromNode() {
		t.Fatalf("not confirmed: %+v", v)
	}
}

func TestConfirmationIsDueAtExactlyItsTime(t *testing.T) {
	key := volume.Key{Handle: "vol", Node: "n1"}
	tr := newTracker(testRules)
	tr.observeObject(origin{volume.SourcePodStatus, "p"}, []volume.Reading{inaccessible(key, t0)}, t0)
	due := t0.Add(testRules.confirmAfter)
	if next, ok := tr.timers.next(); !ok || !next.Equal(due) {
		t.Fatalf("next is %v, want %v", next, due)
	}
	if checks := tr.advance(due.Add(-1)); len(checks) != 0 {
		t.Fatalf("checked too early: %v", checks)
	}
	want := []check{{origin: origin{volume.SourcePodStatus, "p"}, node: "n1", keys: []volume.Key{key}}}
	if diff := cmp.Diff(want, tr.advance(due), cmp.AllowUnexported(check{}, origin{})); diff != "" {
		t.Fatal(diff)
	}
	if checks := tr.advance(due); len(checks) != 0 {
		t.Fatalf("checked twice: %v", checks)
	}
}

func TestNoEarlierReportHidesTheFailureOfTheNode(t *testing.T) {
	key, node := volume.Key{Handle: "vol", Node: "n1"}, origin{volume.SourceNode, "n1"}
	for _, source := range []volume.Source{volume.SourceCSINodeStatus, volume.SourceMount, volume.SourcePodStatus, volume.SourceNodeMonitor} {
		tr, now := newTracker(testRules), t0.Add(testRules.confirmAfter)
		tr.observeObject(origin{source, "n1"}, []volume.Reading{inaccessible(key, t0)}, t0)
		confirm(t, tr, key, now)
		tr.observeObject(node, []volume.Reading{inaccessible(key, now)}, now)
		tr.checkNow(node, now)
		confirm(t, tr, key, now)
		if got := tr.published[key].Source; got != volume.SourceNode {
			t.Errorf("after a report of %s, the verdict is that of %s", source, got)
		}
	}
}

func TestOneCheckPerObject(t *testing.T) {
	tr, o := newTracker(testRules), origin{volume.SourceCSINodeStatus, "n1"}
	a, b := volume.Key{Handle: "a", Node: "n1"}, volume.Key{Handle: "b", Node: "n1"}
	tr.observeObject(o, []volume.Reading{inaccessible(b, t0), inaccessible(a, t0)}, t0)
	checks := tr.advance(t0.Add(time.Minute))
	if want := []check{{origin: o, node: "n1", keys: []volume.Key{a, b}}}; !cmp.Equal(want, checks, cmp.AllowUnexported(check{}, origin{})) {
		t.Fatalf("checks %v, want %v", checks, want)
	}
}

func TestOutdatedCheckResultIsIgnored(t *testing.T) {
	key, o := volume.Key{Handle: "vol", Node: "n1"}, origin{volume.SourcePodStatus, "p"}
	healthy := []volume.Reading{{Key: key, Started: t0}}
	for name, meanwhile := range map[string]func(*tracker, time.Time){
		"healthy":   func(tr *tracker, now time.Time) { tr.observeObject(o, healthy, now) },
		"gone":      func(tr *tracker, now time.Time) { tr.observeObject(o, nil, now) },
		"forgotten": func(tr *tracker, _ time.Time) { tr.forget("vol") },
		"flapped": func(tr *tracker, now time.Time) {
			tr.observeObject(o, healthy, now)
			tr.observeObject(o, []volume.Reading{inaccessible(key, now)}, now)
		},
	} {
		t.Run(name, func(t *testing.T) {
			tr, now := newTracker(testRules), t0.Add(testRules.confirmAfter)
			tr.observeObject(o, []volume.Reading{inaccessible(key, t0)}, t0)
			checks := tr.advance(now)
			meanwhile(tr, now)
			tr.verify(checkResult{check: checks[0], readings: []volume.Reading{inaccessible(key, now)}}, now)
			tr.transitions()
			if v := tr.published[key]; v.Confirmed {
				t.Fatalf("confirmed by an answer about something else: %+v", v)
			}
		})
	}
}

func TestFailedReadsBackOff(t *testing.T) {
	tr, now := newTracker(testRules), t0.Add(testRules.confirmAfter)
	tr.observeObject(origin{volume.SourcePodStatus, "p"}, []volume.Reading{inaccessible(volume.Key{Handle: "vol", Node: "n1"}, t0)}, t0)
	var got []time.Duration
	for range 7 {
		tr.verify(checkResult{check: tr.advance(now)[0], err: errors.New("unavailable")}, now)
		next, _ := tr.timers.next()
		got, now = append(got, next.Sub(now)), next
	}
	s := time.Second
	if want := []time.Duration{s, 2 * s, 4 * s, 8 * s, 16 * s, 30 * s, 30 * s}; !cmp.Equal(want, got) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestSuspicionDoublesUpToItsLimit(t *testing.T) {
	key := volume.Key{Handle: "vol", Node: "n1"}
	tr, o, now := confirmedPod(t, key)
	var got []time.Duration
	for range 5 {
		tr.observeObject(o, nil, now)
		tr.detach(key, now)
		tr.transitions()
		v := tr.published[key]
		if !v.Suspect() {
			t.Fatalf("not suspect: %+v", v)
		}
		got = append(got, v.SuspectUntil.Sub(now))
		// It fails there again, a little later.
		tr.attach(key)
		now = now.Add(time.Second)
		tr.observeObject(o, []volume.Reading{inaccessible(key, now)}, now)
		now = now.Add(testRules.confirmAfter)
		confirm(t, tr, key, now)
	}
	m := time.Minute
	if want := []time.Duration{10 * m, 20 * m, 40 * m, 60 * m, 60 * m}; !cmp.Equal(want, got) {
		t.Fatalf("suspect for %v, want %v", got, want)
	}
	// A healthy reading resets the duration.
	tr.observeObject(o, []volume.Reading{{Key: key, Started: now}}, now)
	tr.transitions()
	if v, ok := tr.published[key]; ok {
		t.Fatalf("not recovered: %+v", v)
	}
	tr.observeObject(o, []volume.Reading{inaccessible(key, now)}, now)
	now = now.Add(testRules.confirmAfter)
	confirm(t, tr, key, now)
	tr.observeObject(o, nil, now)
	tr.detach(key, now)
	tr.transitions()
	if got := tr.published[key].SuspectUntil.Sub(now); got != 10*m {
		t.Fatalf("after a recovery suspect for %v, want %v", got, 10*m)
	}
}

// The pod and the attachment may be deleted in either order.
func TestIncidentCountsOnce(t *testing.T) {
	key := volume.Key{Handle: "vol", Node: "n1"}
	for name, end := range map[string]func(*tracker, origin, time.Time){
		"pod first":        func(tr *tracker, o origin, now time.Time) { tr.observeObject(o, nil, now); tr.detach(key, now) },
		"attachment first": func(tr *tracker, o origin, now time.Time) { tr.detach(key, now); tr.observeObject(o, nil, now) },
		"twice": func(tr *tracker, o origin, now time.Time) {
			tr.observeObject(o, nil, now)
			tr.detach(key, now)
			tr.detach(key, now)
		},
	} {
		t.Run(name, func(t *testing.T) {
			tr, o, now := confirmedPod(t, key)
			end(tr, o, now)
			tr.transitions()
			if got := tr.published[key].SuspectUntil.Sub(now); got != testRules.suspectFor {
				t.Fatalf("suspect for %v, want %v", got, testRules.suspectFor)
			}
		})
	}
}

// The kubelet reports both the volume and its storage.
func TestTwoSourcesAreOneIncident(t *testing.T) {
	key := volume.Key{Handle: "vol", Node: "n1"}
	tr, pod, now := confirmedPod(t, key)
	tr.observeObject(origin{volume.SourceCSINodeStatus, "n1"}, []volume.Reading{inaccessible(key, now)}, now)
	now = now.Add(testRules.confirmAfter)
	confirm(t, tr, key, now)
	tr.observeObject(pod, nil, now)
	tr.detach(key, now)
	tr.transitions()
	if got := tr.published[key].SuspectUntil.Sub(now); got != testRules.suspectFor {
		t.Fatalf("suspect for %v, want %v", got, testRules.suspectFor)
	}
}

// A withdrawn report changes nothing. When the pod ends it becomes a suspicion, even while the volume
// is attached: the next pod needs its own confirmation.
func TestSuspicionBeginsWithThePodsEnd(t *testing.T) {
	key, other := volume.Key{Handle: "vol", Node: "n1"}, volume.Key{Handle: "other", Node: "n1"}
	tr, o, now := confirmedPod(t, key)
	for range 3 {
		now = now.Add(testRules.suspectFor / 4)
		tr.observeObject(o, []volume.Reading{{Key: other, Started: now}}, now)
		tr.advance(now)
		tr.transitions()
		if v := tr.published[key]; !v.FailsFromNode() || v.Suspect() || !tr.hasObservations(o) {
			t.Fatalf("after the pod fell silent: %+v", v)
		}
	}
	tr.objectGone(o, now)
	tr.transitions()
	if v := tr.published[key]; v.SuspectUntil.Sub(now) != testRules.suspectFor || tr.hasObservations(o) {
		t.Fatalf("after the pod's end: %+v", v)
	}
	next := origin{volume.SourcePodStatus, "next"}
	tr.observeObject(next, []volume.Reading{inaccessible(key, now)}, now)
	tr.transitions()
	if v := tr.published[key]; !v.Suspect() {
		t.Fatalf("the next pod is confirmed without a check: %+v", v)
	}
	confirm(t, tr, key, now.Add(testRules.confirmAfter))
	if v := tr.published[key]; v.Suspect() {
		t.Fatalf("the next pod is not confirmed: %+v", v)
	}
}

// A slow detach restarts the suspicion, but is not a second incident.
func TestSuspicionLastsFromTheDetach(t *testing.T) {
	key := volume.Key{Handle: "vol", Node: "n1"}
	tr, o, now := confirmedPod(t, key)
	tr.objectGone(o, now)
	now = now.Add(testRules.suspectFor - time.Second)
	tr.advance(now)
	tr.detach(key, now)
	tr.transitions()
	if got := tr.published[key].SuspectUntil.Sub(now); got != testRules.suspectFor || tr.entries[key].incidents != 1 {
		t.Fatalf("suspect for %v after %d incidents", got, tr.entries[key].incidents)
	}
}

// Further updates of the pod do not extend the timeout.
func TestWithdrawnObservationExpires(t *testing.T) {
	key := volume.Key{Handle: "vol", Node: "n1"}
	tr, o, now := confirmedPod(t, key)
	for end := now.Add(testRules.suspectFor); !now.After(end); now = now.Add(time.Minute) {
		tr.observeObject(o, nil, now)
		tr.advance(now)
	}
	tr.transitions()
	if v := tr.published[key]; !v.Suspect() || tr.hasObservations(o) {
		t.Fatalf("still %+v", v)
	}
}

func TestUnconfirmedLeavesNoSuspicion(t *testing.T) {
	key, o := volume.Key{Handle: "vol", Node: "n1"}, origin{volume.SourcePodStatus, "p"}
	tr := newTracker(testRules)
	tr.attach(key)
	tr.observeObject(o, []volume.Reading{inaccessible(key, t0)}, t0)
	tr.observeObject(o, nil, t0)
	tr.detach(key, t0)
	tr.transitions()
	if len(tr.published) != 0 {
		t.Fatalf("suspect without evidence: %+v", tr.published)
	}
}

func TestWorseStateStartsOver(t *testing.T) {
	key := volume.Key{Handle: "vol"}
	tr := newTracker(testRules)
	update := func(kind volume.ConditionKind) Status {
		tr.observePolled(volume.Reading{Key: key, Started: t0, Conditions: []volume.Condition{{Kind: kind}}}, t0)
		tr.transitions()
		return tr.published[key]
	}
	for range testRules.confirmations {
		update(volume.Degraded)
	}
	if v := update(volume.Inaccessible); v.State != volume.StateInaccessible || v.Confirmed {
		t.Fatalf("one answer made %+v", v)
	}
	update(volume.Inaccessible)
	if v := update(volume.Inaccessible); !v.Confirmed {
		t.Fatalf("three answers made %+v", v)
	}
}

func TestRestoredConditionsDoNotConfirm(t *testing.T) {
	key := volume.Key{Handle: "vol"}
	asked := sets.Set[volume.Handle]{"vol": {}}
	tr := newTracker(testRules)
	tr.restoreConditions(key, []volume.Condition{{Kind: volume.Inaccessible, Reason: "R"}}, t0)
	for i := range testRules.confirmations {
		if tr.transitions(); tr.published[key].Confirmed {
			t.Fatalf("confirmed after %d answers", i)
		}
		tr.observeSweep(volume.Sweep{Complete: true, Readings: []volume.Reading{inaccessible(key, t0)}}, asked, t0)
	}
	if tr.transitions(); !tr.published[key].Confirmed {
		t.Fatal("not confirmed")
	}
	// Restored conditions end when the driver no longer lists the volume.
	tr = newTracker(testRules)
	tr.restoreConditions(key, []volume.Condition{{Kind: volume.Inaccessible, Reason: "R"}}, t0)
	for range 2 {
		tr.observeSweep(volume.Sweep{Complete: true, AbnormalOnly: true}, asked, t0)
	}
	if tr.transitions(); len(tr.published) != 0 {
		t.Fatalf("still %+v", tr.published)
	}
	if diff := cmp.Diff([]claimChange{{handle: "vol"}}, tr.claimChanges(), cmp.AllowUnexported(claimChange{})); diff != "" {
		t.Fatal(diff)
	}
}

func TestVolumesByWorstState(t *testing.T) {
	status := func(handle volume.Handle, node string, state volume.State) Status {
		return Status{Verdict: volume.Verdict{Key: volume.Key{Handle: handle, Node: node}, State: state}}
	}
	s := &snapshot{statuses: []Status{
		status("a", "", volume.StateDegraded),
		status("a", "n1", volume.StateInaccessible),
		status("b", "n1", volume.StateInaccessible),
		status("c", "", volume.StateDataLoss),
		status("c", "n1", volume.StateDegraded),
	}}
	want := map[volume.State]int{volume.StateInaccessible: 2, volume.StateDataLoss: 1}
	if diff := cmp.Diff(want, s.worstByState()); diff != "" {
		t.Fatal(diff)
	}
}

// The volume stays suspect until it is detached from the node.
func TestPodDeletedBeforeConfirmation(t *testing.T) {
	key, o := volume.Key{Handle: "vol", Node: "n1"}, origin{volume.SourcePodStatus, "p"}
	tr := newTracker(testRules)
	tr.attach(key)
	tr.observeObject(o, []volume.Reading{inaccessible(key, t0)}, t0)
	tr.objectGone(o, t0)
	tr.transitions()
	if v := tr.published[key]; v.State != volume.StateInaccessible || v.Confirmed || !v.Suspect() {
		t.Errorf("after the pod: %+v", v)
	}
	tr.detach(key, t0)
	tr.transitions()
	if v, ok := tr.published[key]; ok {
		t.Errorf("after the detach: %+v", v)
	}
}
