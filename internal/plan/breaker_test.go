package plan_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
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
			d := plantest.New(nodes...).Add(tc.lines...).Decide()
			if !slices.Equal(d.Breaker.Failing, tc.want) {
				t.Errorf("%v count, want %v", d.Breaker.Failing, tc.want)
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
		w := plantest.New()
		for i := range 9 {
			w.Add(fmt.Sprintf("node n%d", i), fmt.Sprintf("volume n%d", i), fmt.Sprintf("attached n%d n%[1]d", i), fmt.Sprintf("pod p%d on=n%[1]d uses=n%[1]d", i))
		}
		w.Add("node n0 not-ready age=0s", "verdict n0 n0 source=node")
		for node, age := range tc.down {
			w.Add("node "+node+" not-ready age="+age, "verdict "+node+" "+node+" source=node")
		}
		for node, age := range tc.lost {
			w.Add("verdict " + node + " " + node + " age=" + age)
		}

		brake := w.Decide().Breaker
		if !slices.Equal(brake.Failing, tc.want) || (brake.State != status.BreakerClosed) != (len(tc.want) > 1) {
			t.Errorf("%s: %v count and the breaker is %s, want %v", name, brake.Failing, brake.State, tc.want)
		}
	}
}

// An outage of the array or its API makes every volume inaccessible. Nothing moves while the breaker
// is open, and it closes after the outage.
func TestAllVolumesAbnormalAtOnce(t *testing.T) {
	w := plantest.New()
	for i := range 10 {
		w.Add(fmt.Sprintf("node n%d", i), fmt.Sprintf("volume v%d", i),
			fmt.Sprintf("pod p-%d on=n%d uses=v%d", i, i, i), fmt.Sprintf("attached v%d n%d", i, i),
			fmt.Sprintf("verdict v%d n%d", i, i))
	}
	opened := w.Now
	for range 5 {
		d := w.Decide()
		for _, a := range d.Answers {
			if a.Action != move.Delays || a.Primary().Reason != move.BreakerOpen {
				t.Fatalf("%s: %s %v", a.PV, a.Action, codes(a))
			}
		}
		if d.Breaker.State != status.BreakerOpen || len(d.Answers) != 10 {
			t.Fatalf("%s, %d answers", d.Breaker.State, len(d.Answers))
		}
		w.Now = w.Now.Add(time.Minute - time.Second)
	}
	for i := range 10 {
		w.Add(fmt.Sprintf("remove verdict v%d n%d", i, i))
	}
	if d := w.Decide(); d.Breaker.State != status.BreakerOpen || d.Due != opened.Add(w.Policy.StormCooldown) {
		t.Fatalf("right after the outage: %+v, requeue at %s", d.Breaker, d.Due)
	}
	w.Now = opened.Add(w.Policy.StormCooldown)
	if d := w.Decide(); d.Breaker.State != status.BreakerClosed || len(d.Answers) != 0 {
		t.Fatalf("after the pause: %+v", d)
	}
}

// The first node's move may be granted before the mass failure is visible. It is then withdrawn.
func TestMassFailureStopsGrantedMove(t *testing.T) {
	w := plantest.Base("volume b", "pod b-0 on=n2 uses=b", "attached b n2")
	wantAnswer(t, w.Decide(), "data", move.Permits)
	w.Add("verdict b n2 unconfirmed age=0s")
	wantAnswer(t, w.Decide(), "data", move.Delays, move.StormSuspected)
	w.Add("verdict b n2")
	wantAnswer(t, w.Decide(), "data", move.Delays, move.BreakerOpen)
}

// A verdict that is never confirmed, such as a dead kubelet's, counts only for StormWindow.
func TestUnconfirmedVerdictStopsCounting(t *testing.T) {
	for age, want := range map[string]move.Effect{"61s": move.Delays, "99s": move.Delays, "100s": move.Permits} {
		w := plantest.Base("verdict b n2 unconfirmed age=" + age)
		w.Policy.StormWindow = 100 * time.Second
		if a, _ := answerTo(w.Decide(), "data", "n1"); a.Action != want {
			t.Errorf("%s: %s %v", age, a.Action, codes(a))
		}
	}
}

// A held node whose volume has recovered does not count as failing. Another node's pods move once the
// hold is released.
func TestAHeldNodeThatRecoveredStopsNothing_B3(t *testing.T) {
	w := plantest.Base("node n2 held", "volume old", "pod old-0 on=n2 uses=old tolerates=*", "attached old n2")
	for _, line := range []string{"verdict old n2 suspect=9m", "remove verdict old n2"} {
		d := w.Add(line).Decide()
		if !slices.Equal(d.Breaker.Failing, []string{"n1"}) || d.Breaker.State != status.BreakerClosed {
			t.Fatalf("%s: %v count, the breaker is %s", line, d.Breaker.Failing, d.Breaker.State)
		}
		if a, _ := answerTo(d, "data", "n1"); a.Action != move.Delays || a.Primary().Reason != move.HoldLimit {
			t.Fatalf("%s: %s %v", line, a.Action, codes(a))
		}
	}
	w.Add("node n2")
	wantAnswer(t, w.Decide(), "data", move.Permits)
}

// A long pause after failed trials does not outlast the outage: the first volume that fails
// after it is moved.
func TestOpenBreakerClosesOnceNothingFails(t *testing.T) {
	w := plantest.New("node n1", "node n2", "node n3", "node n4", "node n5", "volume data", "pod db-0 on=n1 uses=data", "attached data n1")
	w.Memory.Breakers = map[budget.Circuit]budget.Breaker{budget.NodesOf(plantest.Driver): {Open: true, Since: w.Now, Until: w.Now.Add(time.Hour), Failures: 4}}
	for range 50 {
		w.Now = w.Now.Add(time.Minute)
		w.Decide()
	}
	w.Add("verdict data n1")
	wantAnswer(t, w.Decide(), "data", move.Permits)
}

// Nodes that are deleted while they are down, as a cloud does with machines that are gone,
// fail like others: their pods move, unless too many do at once.
func TestDeletedNodesFailToo(t *testing.T) {
	for deleted, want := range map[int]move.Effect{2: move.Permits, 3: move.Delays} {
		w := plantest.New()
		for i := range 10 {
			w.Add(fmt.Sprintf("node n%d", i))
		}
		for i := range deleted {
			w.Add(
				fmt.Sprintf("volume v%d", i), fmt.Sprintf("pod db-%d on=n%d uses=v%d", i, i, i), fmt.Sprintf("attached v%d n%d", i, i),
				fmt.Sprintf("verdict v%d n%d source=node", i, i), fmt.Sprintf("remove node n%d", i),
			)
			delete(w.CSINodes, fmt.Sprintf("n%d", i))
		}
		d := w.Decide()
		for i := range deleted {
			if a, _ := answerTo(d, fmt.Sprintf("v%d", i), fmt.Sprintf("n%d", i)); a.Action != want {
				t.Errorf("%d of 10 nodes are deleted: %s %v, want %s", deleted, a.Action, codes(a), want)
			}
		}
	}
}

func TestReconnectingKubeletDelaysTheMoveAndOpensNoBreaker(t *testing.T) {
	w := plantest.Dead("node n2 not-ready")
	s := w.Snapshot()
	s.Evidence.Reconnecting = []string{"n2"}

	d := plantest.Decide(s, w.Now)

	wantAnswer(t, d, "data", move.Delays, move.StormSuspected)
	if d.Breaker.State != status.BreakerClosed {
		t.Errorf("the breaker is %s", d.Breaker.State)
	}
}
