package failover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func (w *world) forecast(nodes ...string) []status.Pod {
	pods, _ := forecast(context.Background(), w.snapshot(), w.now, nodes) // only its context makes it fail
	return pods
}

func renderOutcome(o status.Outcome) string {
	return strings.Join(strings.Fields(fmt.Sprint(o.Result, " ", o.Way, " ", o.Reason)), " ")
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
		"another driver":   {[]string{"volume data driver=" + otherDriver}, []string{", "}},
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
			slices.Concat(second, []string{"policy fence=network", "pod db-1 on=n1 uses=more" + optOut, "volume else driver=" + otherDriver, "pod else on=n1 uses=else:ro"}),
			[]string{"Blocked MayNotStop, Blocked NeighbourOptedOut", "Blocked OptedOut, Blocked OptedOut", ", "},
		},
		"one place for two pods": {onePlace, []string{protected, "Blocked NowhereToGo, Blocked StaysPending"}},
		"one place for two pods that the rate delays": {
			slices.Concat(onePlace, []string{one, "node n2 places=2", "volume third", "attached third n1", "pod db-2 on=n1 uses=third"}),
			[]string{protected, "Delayed Eviction RateLimited, Delayed Fence RateLimited", "Blocked NowhereToGo, Blocked StaysPending"},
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
			for _, p := range cluster(tc.lines...).forecast("n1") {
				got = append(got, renderOutcome(p.LostPath)+", "+renderOutcome(p.DeadNode))
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("outcomes (-want +got):\n%s", diff)
			}
		})
	}
}

// A survey keeps a message for each pod, so none may grow with the cluster.
func TestForecastInAMassFailureNamesFewNodes(t *testing.T) {
	w := cluster()
	for i := range 200 {
		w.add(fmt.Sprintf("node other-%d", i), fmt.Sprintf("verdict data other-%d unconfirmed", i))
	}
	if o := w.forecast("n1")[0].LostPath; o.Reason != string(CodeStormSuspected) || !strings.Contains(o.Message, " and 190 more") {
		t.Errorf("%+v", o)
	}
}

func TestForecastDescribesNoOutageThatItOnlyAssumes(t *testing.T) {
	o := cluster("node n4", "node n3 not-ready").forecast("n1")[0].LostPath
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
		o := cluster(lines...).forecast("n1")[0].DeadNode
		if !strings.HasPrefix(o.Message, "if node n1 died now") || strings.Contains(o.Message, "does not respond") || strings.Contains(o.Message+o.Remedy, "confirm-off") {
			t.Errorf("%s: %+v", name, o)
		}
	}
}

func TestForecastForAFailedNodeNamesTheWayOut(t *testing.T) {
	if o := hung("obstacle n1").forecast("n1")[0].DeadNode; o.Remedy != move.NoPowerFence.Row().Remedy {
		t.Errorf("%+v", o)
	}
}

func TestForecastEndsWithItsContext(t *testing.T) {
	run(t, cluster(), func(t *testing.T, r *rig) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if pods, err := r.c.Forecast(ctx, []string{"n1"}); !errors.Is(err, context.Canceled) {
			t.Errorf("%+v, %v", pods, err)
		}
	})
}

// The race detector judges what the forecasts share with the decisions.
func TestForecastsBesideDecisionsUseNoneOfTheRate(t *testing.T) {
	run(t, cluster("policy moves-per-minute=1 max-failing-nodes=100%", "volume more", "attached more n2", "pod db-1 on=n2 uses=more"), func(t *testing.T, r *rig) {
		var wg sync.WaitGroup
		defer wg.Wait()
		for range 4 {
			wg.Go(func() {
				for range 10 {
					if pods, err := r.c.Forecast(t.Context(), []string{"n1", "n2"}); err != nil || len(pods) != 2 {
						t.Errorf("%+v, %v", pods, err)
					}
					time.Sleep(debounce)
				}
			})
		}
		time.Sleep(2 * debounce)
		r.health.set(fails("data", "n1"))
		r.wantSent("data", time.Second)
	})
}

func TestPendingMoves(t *testing.T) {
	for name, tc := range map[string]struct {
		lines []string
		want  string
	}{
		"a move is hacontroller's to show": {nil, ""},
		"observed":                         {[]string{"policy mode=observe"}, "Observed ConfirmedInaccessible n1 [default/db-0] [data]"},
		"refused":                          {[]string{"pod db-0 on=n1 uses=data" + optOut}, "Refused OptedOut n1 [default/db-0] [data]"},
		"unconfirmed":                      {[]string{"verdict data n1 unconfirmed"}, "Waiting Unconfirmed n1 [default/db-0] [data]"},
		"Kubernetes has time to detach":    {[]string{"policy fence=none", "remove pod db-0"}, "Waiting NoUser n1 [] [data]"},
		"degraded":                         {[]string{"verdict data n1 state=Degraded"}, ""},
		"kept by a neighbour": {
			[]string{"policy fence=network", "node n1 not-ready", "verdict data n1 source=node", "volume more", "pod db-1 on=n1 uses=more" + optOut},
			"Refused NeighbourOptedOut n1 [default/db-0] [data]",
		},
		"one for a closure": {
			[]string{"volume more", "attached more n1", "verdict more n1", "pod db-0 on=n1 uses=data,more owner=none"}, "Refused OwnerlessPod n1 [default/db-0] [data more]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := base(tc.lines...)
			run(t, w, func(t *testing.T, r *rig) {
				r.health.set(w.listVerdicts()...)
				r.awaitReconcile()
				var got string
				for _, pending := range r.c.Troubles().Pending() {
					m := pending.Word(move.Subject{})
					got += fmt.Sprintf("%s %s %s %v %v", m.Step, m.Reason, m.Node, m.Pods, m.Volumes)
				}
				if got != tc.want {
					t.Errorf("%q, want %q", got, tc.want)
				}
			})
		})
	}
}

// incident is a random cluster, and a failure of one of its nodes that has yet to happen.
type incident struct {
	*world
	node    string
	failure status.Failure
}

// drawIncident adds to drawCluster what matters to a forecast. Most of its clusters have no failure yet. If a
// cluster is short of capacity, only the node "spare" has any, so that the scheduler's choice does not matter.
func drawIncident(t *rapid.T) incident {
	w := drawCluster(t, allFences, rapid.Bool().Draw(t, "faulty volumes"))
	pick := func(label string, options ...string) string { return rapid.SampledFrom(options).Draw(t, label) }
	node := w.pods["default/p-0"].Spec.NodeName
	healthy := pick("failures so far", "none", "some", "none") == "none"
	revive := healthy || w.nodes[node] == nil || len(w.csiNodes[node].Spec.Drivers) == 0
	for _, key := range slices.SortedFunc(maps.Keys(w.verdicts), compareKeys) {
		if healthy && key.Node != "" || revive && key.Node == node {
			w.add("remove verdict "+strings.TrimPrefix(string(key.Handle), "h-")+" "+key.Node, "node "+key.Node)
		}
	}
	if revive {
		w.add("node " + node + " " + pick("state", "", "cordoned", "", "held-for=v0", ""))
	}
	for i := range rapid.IntRange(0, 4).Draw(t, "ordinary pods") {
		w.add(fmt.Sprintf("volume own%d fs=nfs", i), fmt.Sprintf("pod db-%d on=%s uses=own%[1]d", i, node))
		if *w.driver.Spec.AttachRequired {
			w.add(fmt.Sprintf("attached own%d %s", i, node))
		}
	}
	w.add(pick("limit", "policy max-failing-nodes=100%", ""), pick("scope", "", "", "policy scope=opt-in", ""),
		pick("namespace", "", "namespace default label="+volume.ScopeKey+"=enabled"),
		pick("hold", "", "node held held-for=v0:fenced", ""), "node spare")
	if places := pick("places", "", "", "1", "2", ""); places != "" {
		for _, n := range w.nodes {
			n.Status.Allocatable[v1.ResourcePods] = resource.MustParse("0")
		}
		w.add("node spare places=" + places)
	}
	return incident{w, node, rapid.SampledFrom([]status.Failure{status.LostPath, status.DeadNode}).Draw(t, "failure")}
}

// strike makes the failure happen, and adds the verdicts that health then gives.
func (in incident) strike() {
	source, node := volume.SourceNodeMonitor, in.nodes[in.node]
	if in.failure == status.DeadNode {
		node.Status.Conditions[0].Status = v1.ConditionUnknown
	}
	if !isReady(node) {
		source = volume.SourceNode
	}
	for _, pod := range in.pods {
		for _, claim := range kube.ClaimNames(pod) {
			key := volume.Key{Handle: volume.Handle(in.volumes[claim].Spec.CSI.VolumeHandle), Node: in.node}
			if in.policy.Drivers.IsCluster() {
				key.Handle = volume.Handle("h-" + claim) // see listVerdicts
			} else if !isOurs(in.world, in.volumes[claim]) {
				continue
			}
			old := in.verdicts[key]
			if pod.Spec.NodeName != in.node || kube.Finished(pod) || old.State == volume.StateDataLoss {
				continue
			}
			v := volume.Verdict{Key: key, State: volume.StateInaccessible, Confirmed: true, Since: in.now, ConfirmedAt: in.now, Source: source}
			if old.FailsFromNode() && !old.Suspect() {
				v.Since, v.ConfirmedAt = old.Since, old.ConfirmedAt
			}
			in.verdicts[key] = v
		}
	}
}

func (in incident) outcomeOf(p status.Pod) status.Outcome {
	if in.failure == status.DeadNode {
		return p.DeadNode
	}
	return p.LostPath
}

// A pod is in the first plan after the failure exactly if the forecast says that it moves.
func TestForecastIsTheNextDecision(t *testing.T) {
	counts := map[string]int{}
	rapid.Check(t, func(t *rapid.T) {
		in := drawIncident(t)
		before := in.decide()
		if len(movedFrom(before)) > 0 {
			// Moves that have begun count as going on, though the failure may stop them.
			in.add("policy max-failing-nodes=100%", "node spare")
			in.memory = Memory{}
			in.decide()
		}
		in.now = in.now.Add(time.Second)
		pods := in.forecast(in.node)
		in.strike()
		if len(in.sidecars) > 0 {
			for key, v := range in.verdicts {
				v.ConfirmedAt = v.ConfirmedAt.Add(-sidecarGrace)
				in.verdicts[key] = v
			}
		}
		d := in.decide()
		planned := movedPods(d)
		for _, a := range d.Answers {
			for _, pod := range a.Closure.Pods {
				if a.Primary().Code == CodePowerOff {
					planned = append(planned, pod.Name)
				}
			}
		}
		for _, p := range pods {
			o := in.outcomeOf(p)
			counts[string(o.Result)]++
			// These are about the successor, and not about the deletion.
			lacksNode := o.Reason == string(move.StaysPending) || o.Reason == string(move.NeedsNewNode)
			// A pod that may not stop is evicted all the same, now or after a delay.
			isDelayed := slices.ContainsFunc(d.Answers, func(a Answer) bool {
				return a.Action == ActionWait && slices.ContainsFunc(a.Closure.Pods, func(pod PodRef) bool { return pod.Name == p.Name })
			})
			wantPlanned := o.Result == status.Moves
			if o.Reason == string(move.MayNotStop) {
				wantPlanned = !isDelayed
			}
			if slices.Contains(planned, p.Name) != wantPlanned && !lacksNode {
				t.Fatalf("%s of %s: %s is predicted as %+v in\n%s\n%s", in.failure, in.node, p.Name, o, strings.Join(in.lines, "\n"), renderDecision(d, in.now))
			}
		}
	})
	t.Log(counts)
}

// A forecast changes neither its snapshot, nor the memory in it, nor the forecast for the next node.
func TestForecastIsPure(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		in := drawIncident(t)
		in.decide()
		in.now = in.now.Add(time.Duration(rapid.IntRange(0, 400).Draw(t, "pause")) * time.Second)
		nodes, before := slices.Sorted(maps.Keys(in.nodes)), freeze(in.snapshot())
		together := in.forecast(nodes...)
		if after := freeze(in.snapshot()); !reflect.DeepEqual(before, after) { // cmp takes ten times as long
			t.Fatalf("the snapshot was changed:\n%s", cmp.Diff(before, after, cmpopts.EquateComparable(volume.Drivers{})))
		}
		var alone []status.Pod
		for _, node := range nodes {
			alone = append(alone, in.forecast(node)...)
		}
		if !reflect.DeepEqual(alone, together) {
			t.Fatalf("outcomes (-of each node alone +of all):\n%s", cmp.Diff(alone, together))
		}
	})
}
