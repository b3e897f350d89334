package plan_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// switchedOff lists the nodes whose machines are to be switched off.
func switchedOff(d plantest.Decision) (nodes []string) {
	for _, a := range d.Answers {
		if a.Primary().Reason == move.PowerOff && !slices.Contains(nodes, a.Key.Node) {
			nodes = append(nodes, a.Key.Node)
		}
	}
	return nodes
}

func TestRulesOfThePowerFence(t *testing.T) {
	off := []move.Reason{move.PowerOff}
	checkRules(t, plantest.Hung, []rule{
		{"a failed node is switched off first", nil, move.Delays, off},
		{"its pod moves once it has the taint", []string{"node n1 off"}, move.Permits, []move.Reason{move.MayMove}},
		{"a Ready node is asked", []string{"node n1", "verdict data n1"}, move.Permits, nil},
		{"a Ready node whose pod does not stop", []string{"node n1", "verdict data n1", "pod db-0 on=n1 uses=data stop=-1h"}, move.Refuses, []move.Reason{move.CannotStop}},
		{"a kubelet that reports not Ready is asked", []string{"node n1 unhealthy", "verdict data n1"}, move.Permits, nil},
		{"a node that is Unknown, and not confirmed to be down", []string{"verdict data n1"}, move.Refuses, []move.Reason{move.NoFence}},
		{"a failure that is not confirmed", []string{"verdict data n1 source=node unconfirmed"}, move.Delays, []move.Reason{move.Unconfirmed}},
		{"a deleted Node", []string{"remove node n1"}, move.Refuses, []move.Reason{move.NoFence}},
		{"no power fence", []string{"policy fence=none"}, move.Refuses, []move.Reason{move.NoFence}},
		{"an obstacle", []string{"obstacle n1"}, move.Refuses, []move.Reason{move.NoPowerFence}},
		{"an obstacle of another node", []string{"obstacle n2"}, move.Delays, off},

		// The power covers all that a pod can write.
		{"a hostPath and an inline volume", []string{"pod db-0 on=n1 uses=data has=hostPath,inline"}, move.Delays, off},
		{"a driver without attachments", []string{"driver attach-not-required"}, move.Delays, off},
		{"volumes of two drivers", []string{usesBoth}, move.Delays, off},
		{"a fence that does not answer", []string{"attached data n1 fenced"}, move.Delays, off},

		// It must free a pod.
		{"nowhere to go", []string{"pod db-0 on=n1 uses=data" + pinned}, move.Refuses, []move.Reason{move.NowhereToGo}},
		{"no controller", []string{"pod db-0 on=n1 uses=data owner=none"}, move.Refuses, []move.Reason{move.Ownerless}},
		{"lost data", []string{"verdict data everywhere state=DataLoss"}, move.Refuses, []move.Reason{move.VolumeUnusable}},
		{"an attachment that a pod waits for", []string{plantest.Leftover, plantest.Successor}, move.Delays, off},
		{"an attachment without a pod", []string{plantest.Leftover, "remove pod db-0"}, move.Reports, []move.Reason{move.NoUser}},
		{"an attachment that blocks no pod", []string{plantest.Leftover, plantest.Successor, "volume data modes=RWX"}, move.Reports, []move.Reason{move.NoUser}},
		{"a pod that waits for another volume", []string{plantest.Leftover, "pod db-0 on=n2 uses=share phase=Pending"}, move.Reports, []move.Reason{move.NoUser}},
		{"a pod that waits on a failed node", []string{plantest.Leftover, plantest.Successor, "node n2 not-ready", "policy max-failing-nodes=100%"}, move.Reports, []move.Reason{move.NoUser}},

		// The operator's settings count for all that the machine runs.
		{"cordoned", []string{"node n1 not-ready cordoned", "verdict data n1 source=node age=24h"}, move.Delays, []move.Reason{move.Maintenance}},
		{"cordoned, and the pod is being deleted", []string{"node n1 not-ready cordoned", "pod db-0 on=n1 uses=data stop=10s"}, move.Delays, []move.Reason{move.Maintenance}},
		{"cordoned, and only the attachment is left", []string{plantest.Leftover + " cordoned", plantest.Successor}, move.Delays, []move.Reason{move.Maintenance}},
		{"a paused node", []string{"node n1 not-ready" + plantest.Paused}, move.Refuses, []move.Reason{move.Paused}},
		{"a paused driver of another pod", []string{"other-driver" + plantest.Paused, "pod web on=n1 uses=share", "policy drivers=" + plantest.Driver}, move.Refuses, []move.Reason{move.Paused}},
		{"a paused driver without a pod there", []string{"other-driver" + plantest.Paused, "pod web on=n2 uses=share"}, move.Delays, off},
		{"another pod has opted out", []string{"pod web on=n1 uses=share" + plantest.OptOut}, move.Refuses, []move.Reason{move.NeighbourOptedOut}},
		{"so has one with a local volume", []string{"volume disk local=n1", "pod web on=n1 uses=disk" + plantest.OptOut}, move.Refuses, []move.Reason{move.NeighbourOptedOut}},
		{"so has one without a claim", []string{"pod web on=n1 has=emptyDir" + plantest.OptOut}, move.Refuses, []move.Reason{move.NeighbourOptedOut}},
		{"so has one that has finished", []string{"pod web on=n1 phase=Succeeded" + plantest.OptOut}, move.Delays, off},
		{"a pod without a claim has not opted in", []string{"policy scope=opt-in", "claim data" + optIn, "pod web on=n1"}, move.Delays, off},
		{"another pod has not opted in", []string{"policy scope=opt-in", "claim data" + optIn, "pod web on=n1 uses=share"}, move.Refuses, []move.Reason{move.NeighbourOptedOut}},
		{"all have opted in", []string{"policy scope=opt-in", "namespace default" + optIn, "pod web on=n1 uses=share"}, move.Delays, off},

		// The limits.
		{"a new leader", []string{"started"}, move.Delays, []move.Reason{move.HoldOff}},
		{"too many nodes fail", []string{"node n2 not-ready"}, move.Delays, []move.Reason{move.BreakerOpen}},
		{"too many fail with a limit of 100%", []string{"node n2 not-ready", "policy max-failing-nodes=100%", "node n4"}, move.Refuses, []move.Reason{move.NoPowerFence}},
		{"too many are about to", []string{"pod web on=n2 uses=share", "verdict share n2 source=node unconfirmed"}, move.Delays, []move.Reason{move.StormSuspected}},

		// Only this process can switch the machine off.
		{"a driver with a sidecar", []string{"driver sidecar"}, move.Delays, []move.Reason{move.SidecarFirst}},
		{"a pod that this sidecar cannot fence", []string{"driver sidecar", usesBoth, "verdict share n1 source=node"}, move.Delays, off},
	})
}

func TestNoMachineIsSwitchedOffAsATrial(t *testing.T) {
	w := plantest.Hung("node n2 not-ready")
	w.Decide()
	w.Now = w.Now.Add(w.Policy.StormCooldown)
	d := w.Decide()
	wantAnswer(t, d, "data", move.Delays, move.BreakerOpen)
	if why := d.Answers[0].Primary(); d.Breaker.State != status.BreakerHalfOpen || !why.Until.IsZero() {
		t.Errorf("the breaker is %s, and the answer promises a time: %+v", d.Breaker.State, why)
	}
}

func TestNoMachineIsSwitchedOffForAWorkloadThatKeepsMoving(t *testing.T) {
	w := plantest.Hung()
	w.Memory.Workloads = map[budget.Workload]budget.History{{Owner: "owner-db", Member: "db-0"}: {Moves: w.Policy.Backoff.Free, Last: plantest.Noon}}
	wantAnswer(t, w.Decide(), "data", move.Delays, move.WorkloadBackoff)
}

func TestSidecarHasItsTimeBeforeThePowerFence(t *testing.T) {
	w := plantest.Hung("driver sidecar")
	w.Now = plantest.Noon.Add(plantest.SidecarGrace - time.Second)
	if d := w.Decide(); len(switchedOff(d)) > 0 || !d.Due.Equal(plantest.Noon.Add(plantest.SidecarGrace)) {
		t.Errorf("before its time is over: %s", plantest.RenderDecision(d, w.Now))
	}
	w.Now = plantest.Noon.Add(plantest.SidecarGrace)
	wantAnswer(t, w.Decide(), "data", move.Delays, move.PowerOff)
	for name, w := range map[string]*plantest.World{
		"the machine is off":             plantest.Hung("driver sidecar", "node n1 off"),
		"the sidecar has moved the pods": plantest.Hung("driver sidecar", plantest.Leftover, plantest.Successor, "attached data n1 fenced deleting"),
	} {
		if d := plantest.Decide(w.Snapshot(), plantest.Noon.Add(time.Hour)); len(d.Answers) > 0 {
			t.Errorf("%s: %s", name, plantest.RenderDecision(d, plantest.Noon))
		}
	}
}

func TestForceDeletedPodOfASidecarIsFreed(t *testing.T) {
	for name, attachment := range map[string]string{"without a fence": "attached data n1", "with a fence that does not answer": "attached data n1 fenced"} {
		t.Run(name, func(t *testing.T) {
			w := plantest.Hung("driver sidecar", plantest.Leftover, plantest.Successor, attachment)
			w.Now = plantest.Noon.Add(plantest.SidecarGrace)
			wantAnswer(t, w.Decide(), "data", move.Delays, move.PowerOff)
		})
	}
}

func TestPowerOffForThePodOfASidecarCountsAsOneMove(t *testing.T) {
	w := plantest.Hung("driver sidecar")
	for range w.Policy.Backoff.Free + 1 {
		w.Now = w.Now.Add(plantest.SidecarGrace)
		wantAnswer(t, w.Decide(), "data", move.Delays, move.PowerOff)
	}
	if history := w.Memory.Workloads[budget.Workload{Owner: "owner-db", Member: "db-0"}]; history.Moves != 1 {
		t.Errorf("history %+v, want one move", history)
	}
}
