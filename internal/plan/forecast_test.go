package plan_test

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	v1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func forecastOf(w *plantest.World, nodes ...string) []status.Pod {
	pods, _ := plan.Forecast(context.Background(), w.Snapshot(), w.Now, nodes) // only its context makes it fail
	return pods
}

// The wanted outcomes are those of the pods on n1: in a lost path, and on a dead node.
func TestForecast(t *testing.T) {
	const protected, one = "Moves Eviction, Moves Fence", "policy moves-per-minute=1"
	second := []string{"volume more", "attached more n1", "pod db-1 on=n1 uses=more"}
	onePlace := append([]string{"node n2 places=1", "node n3 places=0"}, second...)
	for name, tc := range map[string]struct {
		lines []string
		want  []string
	}{
		"all is in order":  {nil, []string{protected}},
		"no fence":         {[]string{"policy fence=none"}, []string{"Moves Eviction, Blocked NoFence"}},
		"the power fence":  {[]string{"policy fence=power drivers=all"}, []string{"Moves Eviction, Moves PowerFence"}},
		"no power device":  {[]string{"policy fence=power drivers=all", "obstacle n1"}, []string{"Moves Eviction, Blocked NoPowerFence"}},
		"left to sidecar":  {[]string{"policy fence=power drivers=all", "driver sidecar"}, []string{", Moves PowerFence"}},
		"a host path":      {[]string{"pod db-0 on=n1 uses=data has=hostPath"}, []string{"Moves Eviction, Blocked UnsafeVolume"}},
		"not opted in":     {[]string{"policy scope=opt-in"}, []string{"Blocked NotOptedIn, Blocked NotOptedIn"}},
		"another driver":   {[]string{"volume data driver=" + plantest.OtherDriver}, []string{", "}},
		"a local volume":   {[]string{"volume data nodes=n1"}, []string{"Blocked NowhereToGo, Blocked NowhereToGo"}},
		"no claim":         {[]string{"pod web on=n1"}, []string{protected}},
		"the hold-off":     {[]string{"started"}, []string{"Delayed Eviction HoldOff, Delayed Fence HoldOff"}},
		"another has died": {[]string{"node n4", "node n3 not-ready"}, []string{"Blocked BreakerOpen, Blocked BreakerOpen"}},
		"a cordon":         {[]string{"node n1 cordoned"}, []string{"Moves Eviction, Delayed Fence Maintenance"}},
		"the rate":         {append([]string{one}, second...), []string{protected, "Delayed Eviction RateLimited, Delayed Fence RateLimited"}},

		"the network fence": {[]string{"policy fence=network"}, []string{"Moves Eviction FencedIfAllFail, Moves Fence"}},
		"a host path behind the network fence": {
			[]string{"policy fence=network", "pod db-0 on=n1 uses=data has=hostPath"}, []string{"Blocked MayNotStop, Blocked UnsafeVolume"},
		},
		"a cordon hides no open breaker": {[]string{"node n1 cordoned", "node n3 not-ready"}, []string{"Blocked BreakerOpen, Blocked BreakerOpen"}},
		"a pod that stops hides no limit": {
			[]string{"pod db-0 on=n1 uses=data stop=10s", "node n3 held"}, []string{"Blocked HoldLimit, Moves Fence"},
		},
		"a neighbour has opted out of a fence for the node": {
			slices.Concat(second, []string{"policy fence=network", "pod db-1 on=n1 uses=more" + plantest.OptOut, "volume else driver=" + plantest.OtherDriver, "pod else on=n1 uses=else:ro"}),
			[]string{"Blocked MayNotStop, Blocked NeighbourOptedOut", "Blocked OptedOut, Blocked OptedOut", ", "},
		},
		"one place for two pods": {onePlace, []string{protected, "Blocked NowhereToGo, Blocked NowhereToGo"}},
		"one place for two pods that the rate delays": {
			slices.Concat(onePlace, []string{one, "node n2 places=2", "volume third", "attached third n1", "pod db-2 on=n1 uses=third"}),
			[]string{protected, "Delayed Eviction RateLimited, Delayed Fence RateLimited", "Blocked NowhereToGo, Blocked NowhereToGo"},
		},
		"a node that is down keeps its wait": {
			[]string{"node n1 not-ready cordoned", "verdict data n1 source=node"}, []string{"Delayed Fence Maintenance, Delayed Fence Maintenance"},
		},
		"a node that is down, and not confirmed yet, has the same wait": {
			[]string{"node n1 not-ready cordoned"}, []string{"Delayed Fence Maintenance, Delayed Fence Maintenance"},
		},
		"a wait that is over does not begin again": {
			[]string{"node n1 not-ready cordoned", "verdict data n1 source=node age=1h"}, []string{"Moves Fence, Moves Fence"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, p := range forecastOf(plantest.Cluster(tc.lines...), "n1") {
				got = append(got, plantest.RenderOutcome(p.LostPath)+", "+plantest.RenderOutcome(p.DeadNode))
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("outcomes (-want +got):\n%s", diff)
			}
		})
	}
}

// A survey keeps a message for each pod, so none may grow with the cluster.
func TestForecastInAMassFailureNamesFewNodes(t *testing.T) {
	w := plantest.Cluster()
	for i := range 200 {
		w.Add(fmt.Sprintf("node other-%d", i), fmt.Sprintf("verdict data other-%d unconfirmed", i))
	}
	if o := forecastOf(w, "n1")[0].LostPath; o.Reason != string(move.StormSuspected) || !strings.Contains(o.Message, " and 190 more") {
		t.Errorf("%+v", o)
	}
}

func TestForecastDescribesNoOutageThatItOnlyAssumes(t *testing.T) {
	o := forecastOf(plantest.Cluster("node n4", "node n3 not-ready"), "n1")[0].LostPath
	if !strings.Contains(o.Message, "would open the circuit breaker: 1 of 4 are failing already (n3)") || strings.Contains(o.Remedy, "delete") {
		t.Errorf("%+v", o)
	}
}

func TestForecastDoesNotCallAWorkingNodeDead(t *testing.T) {
	for name, lines := range map[string][]string{
		"an obstacle of the power fence": {"policy fence=power drivers=all", "obstacle n1"},
		"no fence":                       {"policy fence=none"},
		"no attachments":                 {"driver attach-not-required"},
		"a host path":                    {"pod db-0 on=n1 uses=data has=hostPath"},
		"a cordon":                       {"node n1 cordoned"},
	} {
		o := forecastOf(plantest.Cluster(lines...), "n1")[0].DeadNode
		if !strings.HasPrefix(o.Message, "if node n1 died now") || strings.Contains(o.Message, "does not respond") || strings.Contains(o.Message+o.Remedy, "confirm-off") {
			t.Errorf("%s: %+v", name, o)
		}
	}
}

func TestForecastForAFailedNodeNamesTheWayOut(t *testing.T) {
	if o := forecastOf(plantest.Hung("obstacle n1"), "n1")[0].DeadNode; o.Remedy != move.NoPowerFence.Row().Remedy {
		t.Errorf("%+v", o)
	}
}

// A pod is in the first plan after the failure exactly if the forecast says that it moves.
func TestForecastIsTheNextDecision(t *testing.T) {
	counts := map[string]int{}
	rapid.Check(t, func(t *rapid.T) {
		in := plantest.DrawIncident(t)
		before := in.Decide()
		if len(movedFrom(before)) > 0 {
			// Moves that have begun count as going on, though the failure may stop them.
			in.Add("policy max-failing-nodes=100%", "node spare")
			in.Memory = plan.Memory{}
			in.Decide()
		}
		in.Now = in.Now.Add(time.Second)
		pods := forecastOf(in.World, in.Node)
		in.Strike()
		if len(in.Sidecars) > 0 {
			for key, v := range in.Verdicts {
				v.ConfirmedAt = v.ConfirmedAt.Add(-plantest.SidecarGrace)
				in.Verdicts[key] = v
			}
		}
		d := in.Decide()
		planned := movedPods(d)
		for _, a := range d.Answers {
			for _, pod := range a.Closure.Pods {
				if a.Primary().Reason == move.PowerOff {
					planned = append(planned, pod.Name)
				}
			}
		}
		for _, p := range pods {
			o := in.OutcomeOf(p)
			counts[string(o.Result)]++
			// These are about the successor, and not about the deletion.
			lacksNode := strings.Contains(o.Message, "would be deleted, but no node") || o.Reason == string(move.AwaitingNode)
			// A pod that may not stop is evicted all the same, now or after a delay.
			isDelayed := slices.ContainsFunc(d.Answers, func(a plantest.Answer) bool {
				return a.Action == move.Delays && slices.ContainsFunc(a.Closure.Pods, func(pod *v1.Pod) bool { return pod.Name == p.Name })
			})
			wantPlanned := o.Result == status.Moves
			if o.Reason == string(move.MayNotStop) {
				wantPlanned = !isDelayed
			}
			if slices.Contains(planned, p.Name) != wantPlanned && !lacksNode {
				t.Fatalf("%s of %s: %s is predicted as %+v in\n%s\n%s", in.Failure, in.Node, p.Name, o, strings.Join(in.Lines, "\n"), plantest.RenderDecision(d, in.Now))
			}
		}
	})
	t.Log(counts)
}

// A forecast changes neither its snapshot, nor the memory in it, nor the forecast for the next node.
func TestForecastIsPure(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		in := plantest.DrawIncident(t)
		in.Decide()
		in.Now = in.Now.Add(time.Duration(rapid.IntRange(0, 400).Draw(t, "pause")) * time.Second)
		nodes, before := slices.Sorted(maps.Keys(in.Nodes)), freeze(in.Snapshot())
		together := forecastOf(in.World, nodes...)
		if after := freeze(in.Snapshot()); !reflect.DeepEqual(before, after) { // cmp takes ten times as long
			t.Fatalf("the snapshot was changed:\n%s", cmp.Diff(before, after, cmpopts.EquateComparable(volume.Drivers{})))
		}
		var alone []status.Pod
		for _, node := range nodes {
			alone = append(alone, forecastOf(in.World, node)...)
		}
		if !reflect.DeepEqual(alone, together) {
			t.Fatalf("outcomes (-of each node alone +of all):\n%s", cmp.Diff(alone, together))
		}
	})
}
