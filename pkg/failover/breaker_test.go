package failover

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"
)

func TestLimit(t *testing.T) {
	for _, tc := range []struct {
		share string
		nodes int
		want  int
	}{
		{"20%", 0, 1}, {"20%", 1, 1}, {"20%", 2, 1}, {"20%", 3, 1}, {"20%", 9, 1}, {"20%", 10, 2}, {"20%", 14, 2},
		{"90%", 2, 1}, {"90%", 3, 1}, {"90%", 4, 1}, {"90%", 5, 2}, {"50%", 10, 4}, {"99%", 100, 49},
		{"100%", 3, -1}, {"1%", 10, 1}, {"3", 10, 3}, {"3", 6, 2}, {"100", 10, 4},
	} {
		if got := limit(intstr.Parse(tc.share), tc.nodes); got != tc.want {
			t.Errorf("%s of %d nodes: %d may fail, want %d", tc.share, tc.nodes, got, tc.want)
		}
	}
}

// TestWhatCounts names what makes a node count for the breaker.
func TestWhatCounts(t *testing.T) {
	nodes := []string{"node n1", "node n2", "node n3", "node n4", "node n5"}
	for _, tc := range []struct {
		name  string
		lines []string
		want  []string
	}{
		{"nothing", nil, nil},
		{"not Ready", []string{"node n2 not-ready"}, []string{"n2"}},
		{"not Ready, without the driver", []string{"node n2 not-ready without-driver"}, nil},
		{"held", []string{"node n2 held"}, nil},
		{"confirmed", []string{"verdict a n3"}, []string{"n3"}},
		{"twice on one node, held and not Ready", []string{"verdict a n3", "verdict b n3", "node n3 held not-ready"}, []string{"n3"}},
		{"suspect", []string{"verdict a n3 suspect=1m"}, nil},
		{"unconfirmed", []string{"verdict a n3 unconfirmed"}, nil},
		{"degraded", []string{"verdict a n3 state=Degraded"}, nil},
		{"everywhere", []string{"verdict a everywhere"}, nil},
		{"a node that is gone", []string{"verdict a n9"}, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := newWorld(nodes...).add(tc.lines...).decide()
			if !slices.Equal(d.Brake.Failing, tc.want) {
				t.Errorf("%v count, want %v", d.Brake.Failing, tc.want)
			}
		})
	}
}

// TestAllVolumesAbnormalAtOnce is an outage of the array, or of its API, that
// makes every volume look inaccessible from its node: nothing may move while the
// breaker is open, and all is forgotten once it has passed.
func TestAllVolumesAbnormalAtOnce(t *testing.T) {
	w := newWorld()
	for i := range 10 {
		w.add(fmt.Sprintf("node n%d", i), fmt.Sprintf("volume v%d", i),
			fmt.Sprintf("pod p-%d on=n%d uses=v%d", i, i, i), fmt.Sprintf("attached v%d n%d", i, i),
			fmt.Sprintf("verdict v%d n%d", i, i))
	}
	opened := w.now
	for range 5 {
		d := w.decide()
		for _, a := range d.Answers {
			if a.Action != ActionWait || a.Primary().Code != CodeBreakerOpen {
				t.Fatalf("%s: %s %v", a.PV, a.Action, codes(a))
			}
		}
		if d.Brake.State != BreakerOpen || len(d.Answers) != 10 {
			t.Fatalf("%s, %d answers", d.Brake.State, len(d.Answers))
		}
		w.now = w.now.Add(time.Minute - time.Second)
	}
	for i := range 10 {
		w.add(fmt.Sprintf("remove verdict v%d n%d", i, i))
	}
	if d := w.decide(); d.Brake.State != BreakerOpen || d.Look != opened.Add(w.policy.StormCooldown) {
		t.Fatalf("right after the outage: %+v, look %s", d.Brake, d.Look)
	}
	w.now = opened.Add(w.policy.StormCooldown)
	if d := w.decide(); d.Brake.State != BreakerClosed || len(d.Answers) != 0 {
		t.Fatalf("after the pause: %+v", d)
	}
}

// TestStormStopsGrantedMove: the first node of a storm may have passed before
// the storm was seen. Its walk asks again, and must be told no.
func TestStormStopsGrantedMove(t *testing.T) {
	w := newWorld(append(base(), "volume b", "pod b-0 on=n2 uses=b", "attached b n2")...)
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionMove {
		t.Fatalf("first: %s %v", a.Action, codes(a))
	}
	w.add("verdict b n2 unconfirmed age=0s")
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionWait || a.Primary().Code != CodeStormSuspected {
		t.Fatalf("while n2 is about to fail: %s %v", a.Action, codes(a))
	}
	w.add("verdict b n2")
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionWait || a.Primary().Code != CodeBreakerOpen {
		t.Fatalf("once n2 fails: %s %v", a.Action, codes(a))
	}
}

// TestStaleSuspicionBlocksNobody: a stored status that is never confirmed, as
// of a kubelet that died, counts for a while only: for as long as a failure may
// take to be confirmed.
func TestStaleSuspicionBlocksNobody(t *testing.T) {
	for age, want := range map[string]Action{"61s": ActionWait, "99s": ActionWait, "100s": ActionMove} {
		w := newWorld(append(base(), "verdict b n2 unconfirmed age="+age)...)
		w.policy.StormWindow = 100 * time.Second
		if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != want {
			t.Errorf("%s: %s %v", age, a.Action, codes(a))
		}
	}
}

// TestBreakerStates walks through the states of the circuit breaker.
func TestBreakerStates(t *testing.T) {
	const cooldown = 5 * time.Minute
	at := func(minutes int) time.Time { return noon.Add(time.Duration(minutes) * time.Minute) }
	b := Breaker{}
	look := func(minute, failing, underWay int, want BreakerState) {
		t.Helper()
		if b = b.next(at(minute), cooldown, failing, 2, underWay); b.State() != want {
			t.Fatalf("minute %d: %s %+v, want %s", minute, b.State(), b, want)
		}
	}
	look(0, 2, 0, BreakerClosed)
	look(1, 3, 0, BreakerOpen)
	look(5, 0, 0, BreakerOpen)
	look(6, 3, 0, BreakerHalfOpen)
	look(8, 3, 1, BreakerHalfOpen)
	if b = b.failed(at(8), cooldown).failed(at(8), cooldown); b.Until != at(18) {
		t.Fatalf("after two trials that failed together: open until %s, want 12:18", b.Until)
	}
	look(17, 3, 0, BreakerOpen)
	look(18, 3, 0, BreakerHalfOpen)
	for minute, pause := range []int{20, 40, 60, 60} {
		if b = b.failed(at(minute), cooldown); b.Until != at(minute+pause) {
			t.Fatalf("failure %d: a pause of %s, want %d minutes", minute+2, b.Until.Sub(at(minute)), pause)
		}
		b = b.next(b.Until, cooldown, 3, 2, 0)
	}
	for round, want := range []int{1, 2, 4, 8} {
		if b.Trials != want {
			t.Fatalf("round %d: %d trials, want %d", round+1, b.Trials, want)
		}
		for range want {
			b = b.succeeded()
		}
	}
	// Two nodes that stay broken are within the limit, and no mass failure.
	look(200, 2, 1, BreakerHalfOpen)
	look(201, 2, 0, BreakerHalfOpen)
	look(205, 2, 0, BreakerHalfOpen)
	look(206, 2, 0, BreakerClosed)
	look(207, 3, 0, BreakerOpen)
	look(212, 0, 0, BreakerClosed)
	look(213, 3, 0, BreakerOpen)
	// A trial that failed, and whose pod runs after all, begins the next ones.
	if b = b.succeeded(); b.State() != BreakerHalfOpen || b.Trials != 2 {
		t.Fatalf("after a late success: %+v", b)
	}
	if b = b.next(at(214), cooldown, 9, -1, 3); b != (Breaker{}) {
		t.Fatalf("switched off: %+v", b)
	}
}

// TestFoundB3_AHeldNodeThatRecoveredStopsNothing: the node is held, its volume is in use
// there again and well. It does not count as failing, and a node that fails is acted on
// once the hold is off.
func TestFoundB3_AHeldNodeThatRecoveredStopsNothing(t *testing.T) {
	w := newWorld(append(base(), "node n2 held", "volume old", "pod old-0 on=n2 uses=old tolerates=*", "attached old n2")...)
	for _, line := range []string{"verdict old n2 suspect=9m", "remove verdict old n2"} {
		d := w.add(line).decide()
		if !slices.Equal(d.Brake.Failing, []string{"n1"}) || d.Brake.State != BreakerClosed {
			t.Fatalf("%s: %v count, the breaker is %s", line, d.Brake.Failing, d.Brake.State)
		}
		if a, _ := answerTo(d, "data", "n1"); a.Action != ActionWait || a.Primary().Code != CodeHoldLimit {
			t.Fatalf("%s: %s %v", line, a.Action, codes(a))
		}
	}
	w.add("node n2")
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionMove {
		t.Fatalf("after the hold: %s %v", a.Action, codes(a))
	}
}

// A long pause after failed trials does not outlast the outage: the first volume that fails
// after it is moved.
func TestOpenBreakerClosesOnceNothingFails(t *testing.T) {
	w := newWorld("node n1", "node n2", "node n3", "node n4", "node n5", "volume data", "pod db-0 on=n1 uses=data", "attached data n1")
	w.memory.Breaker = Breaker{Open: true, Since: w.now, Until: w.now.Add(time.Hour), Failures: 4}
	for range 50 {
		w.now = w.now.Add(time.Minute)
		w.decide()
	}
	w.add("verdict data n1")
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionMove {
		t.Errorf("nothing has failed for 50 minutes, and the first volume that does is not moved: %v", codes(a))
	}
}
