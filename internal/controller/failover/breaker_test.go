package failover

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
)

func TestWhichNodesCountAsFailing(t *testing.T) {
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

// One of nine nodes may fail. n0 has just failed, and each failed node still has a pod.
func TestWhichFailuresCountTogether(t *testing.T) {
	for name, tc := range map[string]struct {
		down, lost map[string]string
		want       []string
	}{
		"just after a dead node":        {down: map[string]string{"n1": "35s"}, want: []string{"n0", "n1"}},
		"a little later":                {down: map[string]string{"n1": "36s"}, want: []string{"n0"}},
		"one after another":             {down: map[string]string{"n1": "30s", "n2": "60s"}, want: []string{"n0", "n1", "n2"}},
		"two minutes after a lost path": {lost: map[string]string{"n1": "2m"}, want: []string{"n0", "n1"}},
		"a little more":                 {lost: map[string]string{"n1": "2m1s"}, want: []string{"n0"}},
		"each by itself":                {down: map[string]string{"n1": "3m", "n2": "1h"}, want: []string{"n0"}},
		"an earlier mass failure":       {down: map[string]string{"n1": "1h", "n2": "1h"}, want: []string{"n0", "n1", "n2"}},
		"no majority is left":           {down: map[string]string{"n1": "1h", "n2": "2h", "n3": "3h", "n4": "4h"}, want: []string{"n0", "n1", "n2", "n3", "n4"}},
		"paths that were lost earlier":  {lost: map[string]string{"n1": "1h", "n2": "2h", "n3": "3h", "n4": "4h"}, want: []string{"n0"}},
	} {
		w := newWorld()
		for i := range 9 {
			w.add(fmt.Sprintf("node n%d", i), fmt.Sprintf("volume n%d", i), fmt.Sprintf("attached n%d n%[1]d", i), fmt.Sprintf("pod p%d on=n%[1]d uses=n%[1]d", i))
		}
		w.add("node n0 not-ready age=0s", "verdict n0 n0 source=node")
		for node, age := range tc.down {
			w.add("node "+node+" not-ready age="+age, "verdict "+node+" "+node+" source=node")
		}
		for node, age := range tc.lost {
			w.add("verdict " + node + " " + node + " age=" + age)
		}

		brake := w.decide().Brake
		if !slices.Equal(brake.Failing, tc.want) || brake.Open != (len(tc.want) > 1) {
			t.Errorf("%s: %v count and the breaker is %s, want %v", name, brake.Failing, brake.State, tc.want)
		}
	}
}

// An outage of the array or its API makes every volume inaccessible. Nothing moves while the breaker
// is open, and it closes after the outage.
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
		t.Fatalf("right after the outage: %+v, requeue at %s", d.Brake, d.Look)
	}
	w.now = opened.Add(w.policy.StormCooldown)
	if d := w.decide(); d.Brake.State != BreakerClosed || len(d.Answers) != 0 {
		t.Fatalf("after the pause: %+v", d)
	}
}

// The first node's move may be granted before the mass failure is visible. It is then withdrawn.
func TestMassFailureStopsGrantedMove(t *testing.T) {
	w := base("volume b", "pod b-0 on=n2 uses=b", "attached b n2")
	wantAnswer(t, w.decide(), "data", ActionMove)
	w.add("verdict b n2 unconfirmed age=0s")
	wantAnswer(t, w.decide(), "data", ActionWait, CodeStormSuspected)
	w.add("verdict b n2")
	wantAnswer(t, w.decide(), "data", ActionWait, CodeBreakerOpen)
}

// A verdict that is never confirmed, such as a dead kubelet's, counts only for StormWindow.
func TestUnconfirmedVerdictStopsCounting(t *testing.T) {
	for age, want := range map[string]Action{"61s": ActionWait, "99s": ActionWait, "100s": ActionMove} {
		w := base("verdict b n2 unconfirmed age=" + age)
		w.policy.StormWindow = 100 * time.Second
		if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != want {
			t.Errorf("%s: %s %v", age, a.Action, codes(a))
		}
	}
}

// A held node whose volume has recovered does not count as failing. Another node's pods move once the
// hold is released.
func TestAHeldNodeThatRecoveredStopsNothing_B3(t *testing.T) {
	w := base("node n2 held", "volume old", "pod old-0 on=n2 uses=old tolerates=*", "attached old n2")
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
	wantAnswer(t, w.decide(), "data", ActionMove)
}

// A long pause after failed trials does not outlast the outage: the first volume that fails
// after it is moved.
func TestOpenBreakerClosesOnceNothingFails(t *testing.T) {
	w := newWorld("node n1", "node n2", "node n3", "node n4", "node n5", "volume data", "pod db-0 on=n1 uses=data", "attached data n1")
	w.memory.Breakers = map[budget.Circuit]budget.Breaker{budget.NodesOf(w.policy.DriverName): {Open: true, Since: w.now, Until: w.now.Add(time.Hour), Failures: 4}}
	for range 50 {
		w.now = w.now.Add(time.Minute)
		w.decide()
	}
	w.add("verdict data n1")
	wantAnswer(t, w.decide(), "data", ActionMove)
}

// Nodes that are deleted while they are down, as a cloud does with machines that are gone,
// fail like others: their pods move, unless too many do at once.
func TestDeletedNodesFailToo(t *testing.T) {
	for deleted, want := range map[int]Action{2: ActionMove, 3: ActionWait} {
		w := newWorld()
		for i := range 10 {
			w.add(fmt.Sprintf("node n%d", i))
		}
		for i := range deleted {
			w.add(
				fmt.Sprintf("volume v%d", i), fmt.Sprintf("pod db-%d on=n%d uses=v%d", i, i, i), fmt.Sprintf("attached v%d n%d", i, i),
				fmt.Sprintf("verdict v%d n%d source=node", i, i), fmt.Sprintf("remove node n%d", i),
			)
			delete(w.csiNodes, fmt.Sprintf("n%d", i))
		}
		d := w.decide()
		for i := range deleted {
			if a, _ := answerTo(d, fmt.Sprintf("v%d", i), fmt.Sprintf("n%d", i)); a.Action != want {
				t.Errorf("%d of 10 nodes are deleted: %s %v, want %s", deleted, a.Action, codes(a), want)
			}
		}
	}
}

func TestReconnectingKubeletDelaysTheMoveAndOpensNoBreaker(t *testing.T) {
	w := dead("node n2 not-ready")
	s := w.snapshot()
	s.Evidence.Reconnecting = []string{"n2"}

	d := decide(s, w.now)

	wantAnswer(t, d, "data", ActionWait, CodeStormSuspected)
	if d.Brake.State != BreakerClosed {
		t.Errorf("the breaker is %s", d.Brake.State)
	}
}
