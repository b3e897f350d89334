package attach

import (
	"fmt"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// place is one node of the model: its VolumeAttachment, its ledger entry, and the real state.
type place struct {
	exists, deleting, fenced, intent, committed bool
	uncertain                                   Late
	memory
}

// memory is the part of a place that outlives its VolumeAttachment.
type memory struct {
	state State
	there bool
	// late is what the ledger assumes, inFlight what is true.
	late, inFlight Late
}

// smallWorld models one volume and two nodes. It is comparable, so the search can skip visited states.
type smallWorld [2]place

// rules are the parameters of the model.
type rules struct {
	// exclusive: the volume may be on one node only.
	exclusive bool
	// sameID: the nodes are one machine under two names, so that what is on one is
	// on the other.
	sameID bool
}

func (w smallWorld) view(n int, r rules) View {
	p, o, exclusive := w[n], w[1-n], r.exclusive
	late := p.late
	if r.sameID {
		late = Late{Publish: late.Publish || o.late.Publish, Unpublish: late.Unpublish || o.late.Unpublish}
	}
	v := View{State: p.state, Exclusive: exclusive, Late: late, Others: []Other{{
		Node: fmt.Sprint(1 - n), State: o.state, Exclusive: exclusive,
		SameNodeID: r.sameID, Kept: o.exists && !o.deleting && !o.fenced && o.intent,
		InUse: o.state == Attached && o.exists && !o.deleting && !o.fenced && o.committed,
	}}}
	if p.exists {
		v.Refs = []Ref{{UID: "u", Deleting: p.deleting, Fenced: p.fenced, Intent: p.intent, Durable: p.intent, Committed: p.committed, Doubted: p.uncertain != (Late{}), Exclusive: exclusive}}
	}
	return v
}

// reply is what the driver does with a call.
type reply struct {
	name    string
	outcome volume.Outcome
	effect  bool
	// late: it got no answer, and may take effect at any time from now on.
	late bool
}

var replies = []reply{
	{name: "ok", outcome: volume.OutcomeOK, effect: true},
	{name: "timeout, done", outcome: volume.OutcomeUncertain, effect: true},
	{name: "timeout, not done", outcome: volume.OutcomeUncertain},
	{name: "timeout, under way", outcome: volume.OutcomeUncertain, late: true},
	{name: "refused", outcome: volume.OutcomeFinal},
	{name: "retry", outcome: volume.OutcomeRetry},
}

type successor struct {
	what string
	w    smallWorld
}

// restart rebuilds the ledger from the API. It assumes that older leaders' unpublishes have ended.
// Otherwise two leaders died within one hold-off, and at worst the volume must be attached again.
func (w smallWorld) restart() smallWorld {
	for n := range w {
		p := &w[n]
		p.state, p.late, p.inFlight.Unpublish = Absent, Late{}, false
		if p.exists && p.intent {
			p.state = Inherit(Absent, p.committed && !p.uncertain.Unpublish, p.deleting)
			p.late = LateCalls(p.committed, p.uncertain, p.fenced, p.deleting)
		}
	}
	return w
}

// late lists what becomes of the calls of a former leader, and the end of the
// hold-off, which none outlasts.
func (w smallWorld) late(sameID bool) []successor {
	var out []successor
	over := w
	for n := range w {
		over[n].late = Late{}
		if f := w[n].inFlight; f.Publish {
			next := w
			next[n].inFlight.Publish = false
			out = append(out, successor{fmt.Sprintf("late publish %d fails", n), next})
			next.put(n, true, sameID)
			out = append(out, successor{fmt.Sprintf("late publish %d", n), next})
		}
		if f := w[n].inFlight; f.Unpublish {
			next := w
			next[n].inFlight.Unpublish = false
			out = append(out, successor{fmt.Sprintf("late unpublish %d fails", n), next})
			next.put(n, false, sameID)
			out = append(out, successor{fmt.Sprintf("late unpublish %d", n), next})
		}
	}
	if len(out) == 0 {
		return []successor{{"the hold-off is over", over}}
	}
	return out
}

// leave records an abandoned call on n.
func (w *smallWorld) leave(n int, kind Late, r reply) {
	if !r.late {
		return
	}
	m := &w[n].memory
	m.late = Late{Publish: m.late.Publish || kind.Publish, Unpublish: m.late.Unpublish || kind.Unpublish}
	m.inFlight = Late{Publish: m.inFlight.Publish || kind.Publish, Unpublish: m.inFlight.Unpublish || kind.Unpublish}
}

// crashDuring is a crash while a call of kind is in flight on n.
func (w smallWorld) crashDuring(n int, kind Late) successor {
	w = w.restart()
	f := &w[n].inFlight
	f.Publish, f.Unpublish = f.Publish || kind.Publish, f.Unpublish || kind.Unpublish
	return successor{fmt.Sprintf("crash with %+v in flight on %d", kind, n), w}
}

// users lists what people, kube-controller-manager and hacontroller may do.
func (w smallWorld) users() []successor {
	var out []successor
	for n := range w {
		p := w[n]
		next := w
		switch {
		case !p.exists:
			next[n] = place{exists: true, memory: p.memory}
			out = append(out, successor{fmt.Sprintf("create %d", n), next})
		case !p.deleting:
			next[n].deleting = true
			if !p.intent {
				next[n] = place{memory: p.memory}
			}
			out = append(out, successor{fmt.Sprintf("delete %d", n), next})
			if !p.fenced {
				next = w
				next[n].fenced = true
				out = append(out, successor{fmt.Sprintf("record %d", n), next})
			}
		}
	}
	return append(out, successor{"restart", w.restart()})
}

// absences are lists of an honest driver, twice in a row.
func (w smallWorld) absences() []successor {
	var out []successor
	for n := range w {
		if next := w; !w[n].there {
			next[n].state = AfterAbsence(w[n].state, false)
			out = append(out, successor{fmt.Sprintf("absent %d", n), next})
		}
	}
	return out
}

// unpublish lists what an unpublish on n may end in, a crash after it included.
func (w smallWorld) unpublish(n int, fenced, sameID bool) []successor {
	var out []successor
	if w[n].exists && !w[n].deleting && !fenced {
		w[n].uncertain = Late{Publish: true, Unpublish: true}
	}
	// Without our finalizer the volume was never published, so the call cannot be slow.
	if w[n].intent {
		out = append(out, w.crashDuring(n, Late{Unpublish: true}))
	}
	for _, r := range replies {
		next := w
		next.put(n, w[n].there && !r.effect, sameID)
		next.leave(n, Late{Unpublish: true}, r)
		crashed := next.restart()
		next[n].state = AfterUnpublish(w[n].state, r.outcome, fenced)
		if sameID && next[1-n].state == Attached {
			next[1-n].state = Uncertain
		}
		out = append(out, successor{fmt.Sprintf("unpublish %d %s", n, r.name), next},
			successor{fmt.Sprintf("unpublish %d %s, crash", n, r.name), crashed})
	}
	return out
}

func (w *smallWorld) put(n int, there, sameID bool) {
	w[n].there = there
	if sameID {
		w[1-n].there = there
	}
}

// step lists what the controller's next step on n may end in.
func (w smallWorld) step(t *testing.T, n int, rules rules) []successor {
	t.Helper()
	return w.execute(t, n, rules, Decide(w.view(n, rules)))
}

// execute runs a step on n, and fails the test if the step is unsafe.
func (w smallWorld) execute(t *testing.T, n int, rules rules, a Action) []successor {
	t.Helper()
	p, o := w[n], w[1-n]
	inUse := rules.sameID && o.exists && !o.deleting && !o.fenced && o.committed && o.state.MayHold()
	next := w
	switch a.Kind {
	case Publish, Republish:
		if rules.exclusive && o.there {
			t.Fatalf("W1: %s on %d while the volume is on the other node: %+v", a.Kind, n, w)
		}
		if p.fenced || p.deleting || !p.exists {
			t.Fatalf("%s without a VolumeAttachment or against a record: %+v", a.Kind, w)
		}
		if p.state == Fenced && a.Kind == Publish {
			t.Fatalf("publish of a fenced key without live reads: %+v", w)
		}
		next[n].intent = true
		out := []successor{{fmt.Sprintf("intent %d, crash", n), next.restart()}}
		next[n].uncertain.Publish = p.uncertain.Publish || p.committed || p.late.Publish || rules.sameID && o.late.Publish
		out = append(out, next.crashDuring(n, Late{Publish: true}))
		for _, r := range replies {
			done := next
			done.put(n, p.there || r.effect, rules.sameID)
			done.leave(n, Late{Publish: true}, r)
			out = append(out, successor{fmt.Sprintf("publish %d %s, crash", n, r.name), done.restart()})
			done[n].state = AfterPublish(p.state, r.outcome)
			out = append(out, successor{fmt.Sprintf("publish %d %s", n, r.name), done})
		}
		return out
	case Commit:
		if !p.there && !p.committed {
			t.Fatalf("commit of what is not there: %+v", w)
		}
		if p.committed && !p.late.Publish {
			next[n].uncertain = Late{}
		}
		next[n].intent, next[n].committed = true, true
		return []successor{{fmt.Sprintf("commit %d", n), next}}
	case Unpublish:
		if p.exists && !p.deleting && (p.committed || !w[1-n].state.MayHold()) {
			t.Fatalf("I6: unpublish under a live VolumeAttachment: %+v", w)
		}
		if inUse {
			t.Fatalf("I6: unpublish under the live VolumeAttachment of the same machine: %+v", w)
		}
		return w.unpublish(n, p.fenced || p.state == Fenced, rules.sameID)
	case HandOver:
		next[n].state = Absent
		return []successor{{fmt.Sprintf("hand over %d", n), next}}
	case Release:
		if keptByOther := rules.sameID && o.exists && o.intent; p.there && !keptByOther {
			t.Fatalf("I2: the finalizer goes while the volume is there: %+v", w)
		}
		next[n] = place{memory: p.memory}
		return []successor{{fmt.Sprintf("release %d", n), next}}
	default:
		return nil
	}
}

// fence lists what a Fence on n may end in.
func (w smallWorld) fence(n int, sameID bool) []successor {
	if p := w[n]; !p.exists || !p.fenced || p.deleting || p.state == Fenced || p.late.Publish || sameID && w[1-n].late.Publish {
		return nil
	}
	return w.unpublish(n, true, sameID)
}

// converge lets a healthy driver, and hacontroller, finish what there is to do.
func (w smallWorld) converge(t *testing.T, r rules) smallWorld {
	t.Helper()
	for range 20 {
		moved := false
		for n := range w {
			for _, s := range append(w.step(t, n, r), w.fence(n, r.sameID)...) {
				if s.what == fmt.Sprintf("publish %d ok", n) || s.what == fmt.Sprintf("unpublish %d ok", n) || s.what == fmt.Sprintf("hand over %d", n) ||
					s.what == fmt.Sprintf("commit %d", n) || s.what == fmt.Sprintf("release %d", n) {
					w, moved = s.w, true
					break
				}
			}
		}
		// Only the driver's list reveals a fence under the other name that was followed by a crash.
		for n := range w {
			if r.sameID && w[n].state == Attached && !w[n].there {
				w[n].state, moved = AfterAbsence(Attached, false), true
			}
		}
		if !moved {
			return w
		}
	}
	t.Fatalf("never at rest: %+v", w)
	return w
}

// checkRest asserts what holds once nothing is left to do.
func checkRest(t *testing.T, from, w smallWorld, r rules) {
	t.Helper()
	waiting := 0
	for n := range w {
		p := w[n]
		switch {
		case p.exists && p.deleting:
			t.Fatalf("a deleted VolumeAttachment stays:\nfrom %+v\nto   %+v", from, w)
		case p.exists && !p.fenced && !p.there:
			waiting++
			if o := w[1-n]; !r.exclusive || !o.there {
				t.Fatalf("wanted, not blocked, and not attached:\nfrom %+v\nto   %+v", from, w)
			}
		case p.exists && !p.fenced && !p.committed:
			t.Fatalf("attached but not committed:\nfrom %+v\nto   %+v", from, w)
		case !p.exists && p.there && (!r.sameID || !w[1-n].exists):
			t.Fatalf("leaked:\nfrom %+v\nto   %+v", from, w)
		}
	}
	if waiting == 2 {
		t.Fatalf("both wait for each other: %+v", w)
	}
}

// TestTransitionsExhaustively visits every state that two nodes can reach through creations, deletions,
// fences, crashes and driver replies. It checks each step, and that each state converges.
func TestTransitionsExhaustively(t *testing.T) {
	for _, r := range []rules{{exclusive: true}, {}, {sameID: true}} {
		t.Run(fmt.Sprintf("exclusive=%v,sameID=%v", r.exclusive, r.sameID), func(t *testing.T) {
			start := smallWorld{{memory: memory{state: Absent}}, {memory: memory{state: Absent}}}
			// seen maps each state to its predecessor and the step between them.
			seen := map[smallWorld]successor{start: {}}
			queue := []smallWorld{start}
			w := start
			defer func() {
				for at := w; t.Failed() && at != start; at = seen[at].w {
					t.Logf("after %q", seen[at].what)
				}
			}()
			for len(queue) > 0 {
				w = queue[0]
				queue = queue[1:]
				if r.exclusive && w[0].there && w[1].there {
					t.Fatalf("W1: on both nodes: %+v", w)
				}
				late := w.late(r.sameID)
				if len(late) == 1 && w[0].inFlight == (Late{}) && w[1].inFlight == (Late{}) {
					checkRest(t, w, late[0].w.converge(t, r), r)
				}
				next := append(append(w.users(), w.absences()...), late...)
				for n := range w {
					next = append(next, w.step(t, n, r)...)
					next = append(next, w.fence(n, r.sameID)...)
				}
				for _, s := range next {
					_, known := seen[s.w]
					_, mirrored := seen[smallWorld{s.w[1], s.w[0]}] // the nodes are alike
					if !known && !mirrored {
						seen[s.w] = successor{s.what, w}
						queue = append(queue, s.w)
					}
				}
			}
			t.Logf("%d worlds", len(seen))
			if len(seen) < 500 {
				t.Errorf("only %d worlds were reached: the search is broken", len(seen))
			}
		})
	}
}

func TestDecide(t *testing.T) {
	live := Ref{UID: "a", Intent: true, Durable: true, Committed: true}
	fresh := Ref{UID: "b"}
	deleted := Ref{UID: "c", Intent: true, Deleting: true}
	fenced := Ref{UID: "d", Intent: true, Fenced: true, Committed: true}
	stripped := Ref{UID: "i", Committed: true}
	exclusive := Ref{UID: "f", Exclusive: true}
	uncertain := Ref{UID: "j", Intent: true, Durable: true, Committed: true, Doubted: true}
	sharing := func(s State) []Other { return []Other{{Node: "n2", State: s}} }
	machine := func(s State, kept bool) []Other { return []Other{{Node: "n2", State: s, SameNodeID: true, Kept: kept}} }
	elsewhere := func(s State) []Other { return []Other{{Node: "n2", State: s, Exclusive: true}} }
	for _, tc := range []struct {
		name string
		view View
		want Action
	}{
		{"fresh", View{State: Absent, Refs: []Ref{fresh}}, Action{Kind: Publish, UID: "b"}},
		{"at rest", View{State: Attached, Refs: []Ref{live}}, Action{Kind: Nothing}},
		{"uncertain is retried after live reads", View{State: Uncertain, Refs: []Ref{live}}, Action{Kind: Republish, UID: "a"}},
		{"refused is retried after live reads", View{State: Refused, Refs: []Ref{live}}, Action{Kind: Republish, UID: "a"}},
		{"a second VolumeAttachment is committed", View{State: Attached, Refs: []Ref{live, fresh}}, Action{Kind: Commit, UID: "b"}},
		{"the last one leaves by a call", View{State: Attached, Refs: []Ref{deleted}}, Action{Kind: Unpublish, UID: "c"}},
		{"one of two leaves without a call", View{State: Attached, Refs: []Ref{live, deleted}}, Action{Kind: Release, UID: "c"}},
		{"only a durable intent keeps the volume", View{State: Attached, Refs: []Ref{fresh, deleted}}, Action{Kind: Unpublish, UID: "c"}},
		{"one in use without our finalizer gets it again", View{State: Attached, Refs: []Ref{stripped}}, Action{Kind: Commit, UID: "i"}},
		{"even under another ID", View{State: Attached, NodeIDChanged: true, Refs: []Ref{stripped}}, Action{Kind: Commit, UID: "i"}},
		{"even before another one goes", View{State: Attached, Refs: []Ref{deleted, stripped}}, Action{Kind: Commit, UID: "i"}},
		{"refused is unpublished before it is released", View{State: Refused, Refs: []Ref{deleted}}, Action{Kind: Unpublish, UID: "c"}},
		{"unpublished is released", View{State: Absent, Refs: []Ref{deleted}}, Action{Kind: Release, UID: "c"}},
		{"an acknowledged fence needs no second call", View{State: Fenced, Refs: []Ref{deleted}}, Action{Kind: Release, UID: "c"}},
		{"a fenced one is left to Fence", View{State: Attached, Refs: []Ref{fenced}}, Action{Kind: Nothing}},
		{"a record on one that was never attached", View{State: Absent, Refs: []Ref{{UID: "g", Fenced: true}}}, Action{Kind: AwaitRecord, UID: "g"}},
		{"a record on one that is not committed", View{State: Uncertain, Refs: []Ref{{UID: "g", Intent: true, Fenced: true}}}, Action{Kind: AwaitRecord, UID: "g"}},
		{"fenced with a new VolumeAttachment", View{State: Fenced, Refs: []Ref{fresh}}, Action{Kind: Republish, UID: "b"}},
		{"stripped by hand", View{State: Attached}, Action{Kind: Unpublish}},
		{"another node is attached", View{State: Absent, Exclusive: true, Refs: []Ref{fresh}, Others: elsewhere(Attached)}, Action{Kind: AwaitDetach, UID: "b", Node: "n2"}},
		{"another node is uncertain", View{State: Absent, Exclusive: true, Refs: []Ref{fresh}, Others: elsewhere(Uncertain)}, Action{Kind: AwaitDetach, UID: "b", Node: "n2"}},
		{"both uncertain: one gives way", View{State: Uncertain, Exclusive: true, Refs: []Ref{{UID: "e", Intent: true}}, Others: elsewhere(Uncertain)}, Action{Kind: Unpublish, UID: "e"}},
		{"both uncertain: not one that may be in use", View{State: Uncertain, Exclusive: true, Refs: []Ref{live}, Others: elsewhere(Uncertain)}, Action{Kind: AwaitDetach, UID: "a", Node: "n2"}},
		{"another node was refused", View{State: Absent, Exclusive: true, Refs: []Ref{fresh}, Others: elsewhere(Refused)}, Action{Kind: Publish, UID: "b"}},
		{"another node is fenced", View{State: Absent, Exclusive: true, Refs: []Ref{fresh}, Others: elsewhere(Fenced)}, Action{Kind: Publish, UID: "b"}},
		{"shared here, exclusive there", View{State: Absent, Refs: []Ref{fresh}, Others: elsewhere(Attached)}, Action{Kind: AwaitDetach, UID: "b", Node: "n2"}},
		{"another node has it, for a new one that shares", View{State: Attached, Exclusive: true, Refs: []Ref{exclusive, fresh}, Others: sharing(Attached)}, Action{Kind: Commit, UID: "b"}},
		{"another node has it, for a new one that does not share", View{State: Attached, Exclusive: true, Refs: []Ref{live, exclusive}, Others: sharing(Attached)}, Action{Kind: AwaitDetach, UID: "f", Node: "n2"}},
		{"no other node has it, for a new one that does not share", View{State: Attached, Exclusive: true, Refs: []Ref{live, exclusive}, Others: sharing(Refused)}, Action{Kind: Commit, UID: "f"}},
		{"held", View{State: Absent, Held: true, Refs: []Ref{fresh}}, Action{Kind: AwaitNode, UID: "b"}},
		{"held and there, for a new one", View{State: Attached, Held: true, Refs: []Ref{fresh}}, Action{Kind: AwaitNode, UID: "b"}},
		{"a hold does not stop a detach", View{State: Attached, Held: true, Refs: []Ref{deleted}}, Action{Kind: Unpublish, UID: "c"}},
		{"a late unpublish stops a publish", View{State: Uncertain, Late: Late{Unpublish: true}, Refs: []Ref{live}}, Action{Kind: AwaitHoldOff, UID: "a"}},
		{"a late publish stops no publish", View{State: Uncertain, Late: Late{Publish: true}, Refs: []Ref{live}}, Action{Kind: Republish, UID: "a"}},
		{"a late publish stops an unpublish", View{State: Attached, Late: Late{Publish: true}, Refs: []Ref{deleted}}, Action{Kind: AwaitHoldOff, UID: "c"}},
		{"a late publish keeps one of two, which may be its only record", View{State: Attached, Late: Late{Publish: true}, Refs: []Ref{live, deleted}}, Action{Kind: AwaitHoldOff, UID: "c"}},
		{"a late publish stops an orphan's unpublish", View{State: Attached, Late: Late{Publish: true}}, Action{Kind: AwaitHoldOff}},
		{"a late unpublish stops no unpublish", View{State: Attached, Late: Late{Unpublish: true}, Refs: []Ref{deleted}}, Action{Kind: Unpublish, UID: "c"}},
		{"the annotation is removed", View{State: Attached, Refs: []Ref{uncertain}}, Action{Kind: Commit, UID: "j"}},
		{"the annotation stays while a publish may be late", View{State: Attached, Late: Late{Publish: true}, Refs: []Ref{uncertain}}, Action{Kind: Nothing}},
		{"in flight", View{State: Publishing, Refs: []Ref{deleted}}, Action{Kind: AwaitCall}},
		{"uncertain under another ID", View{State: Uncertain, NodeIDChanged: true, Refs: []Ref{live}}, Action{Kind: Unpublish, UID: "a"}},
		{"attached under another ID, in use", View{State: Attached, NodeIDChanged: true, Refs: []Ref{live}}, Action{Kind: Nothing}},
		{"attached under another ID, for a new one", View{State: Attached, NodeIDChanged: true, Refs: []Ref{fresh}}, Action{Kind: Unpublish, UID: "b"}},
		{"the machine has it under another name", View{State: Attached, Refs: []Ref{deleted}, Others: machine(Attached, true)}, Action{Kind: HandOver, UID: "c"}},
		{"the machine had it under another name", View{State: Attached, Refs: []Ref{deleted}, Others: machine(Refused, true)}, Action{Kind: Unpublish, UID: "c"}},
		{"the machine has it under another name without an intent", View{State: Attached, Refs: []Ref{deleted}, Others: machine(Attached, false)}, Action{Kind: Unpublish, UID: "c"}},
		{"nothing at all", View{State: Absent}, Action{Kind: Nothing}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := Decide(tc.view); got != tc.want {
				t.Errorf("got %+v, want %+v", got, tc.want)
			}
		})
	}
}

func TestOutcomes(t *testing.T) {
	for _, tc := range []struct{ got, want State }{
		{AfterPublish(Uncertain, volume.OutcomeFinal), Uncertain},
		{AfterPublish(Absent, volume.OutcomeFinal), Refused},
		{AfterPublish(Fenced, volume.OutcomeRetry), Refused},
		{AfterPublish(Refused, volume.OutcomeUncertain), Uncertain},
		{AfterPublish(Absent, volume.Outcome("unheard of")), Uncertain},
		{AfterUnpublish(Attached, volume.OutcomeFinal, false), Uncertain},
		{AfterUnpublish(Refused, volume.OutcomeFinal, false), Refused},
		{AfterUnpublish(Uncertain, volume.OutcomeOK, true), Fenced},
		{AfterAbsence(Attached, true), Uncertain},
		{AfterAbsence(Uncertain, true), Uncertain},
		{AfterAbsence(Uncertain, false), Uncertain},
		{AfterAbsence(Fenced, true), Fenced},
		{AfterAbsence(Refused, true), Refused},
		{Inherit(Fenced, false, false), Uncertain},
		{Inherit(Attached, false, false), Attached},
		{Inherit(Attached, true, true), Uncertain},
		{Inherit(Absent, true, false), Attached},
		{Inherit(Absent, true, true), Uncertain},
	} {
		if tc.got != tc.want {
			t.Errorf("got %s, want %s", tc.got, tc.want)
		}
	}
}
