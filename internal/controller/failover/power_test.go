package failover

import (
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// switchedOff lists the nodes whose machines are to be switched off.
func switchedOff(d Decision) (nodes []string) {
	for _, a := range d.Answers {
		if a.Primary().Code == CodePowerOff && !slices.Contains(nodes, a.Key.Node) {
			nodes = append(nodes, a.Key.Node)
		}
	}
	return nodes
}

// The pod is gone, and n1 has not unmounted its volume.
const (
	leftover  = "node n1 not-ready in-use=data"
	successor = "pod db-0 on=n2 uses=data phase=Pending"
)

func TestRulesOfThePowerFence(t *testing.T) {
	off := []Code{CodePowerOff}
	checkRules(t, hung, []rule{
		{"a failed node is switched off first", nil, ActionWait, off},
		{"its pod moves once it has the taint", []string{"node n1 off"}, ActionMove, []Code{CodeOutOfService}},
		{"a Ready node is asked", []string{"node n1", "verdict data n1"}, ActionMove, nil},
		{"a Ready node whose pod does not stop", []string{"node n1", "verdict data n1", "pod db-0 on=n1 uses=data stop=-1h"}, ActionRefuse, []Code{CodeCannotStop}},
		{"a kubelet that reports not Ready is asked", []string{"node n1 unhealthy", "verdict data n1"}, ActionMove, nil},
		{"a node that is Unknown, and not confirmed to be down", []string{"verdict data n1"}, ActionRefuse, []Code{CodeNoFence}},
		{"a failure that is not confirmed", []string{"verdict data n1 source=node unconfirmed"}, ActionWait, []Code{CodeUnconfirmed}},
		{"a deleted Node", []string{"remove node n1"}, ActionRefuse, []Code{CodeNoFence}},
		{"no power fence", []string{"policy fence=none"}, ActionRefuse, []Code{CodeNoFence}},
		{"an obstacle", []string{"obstacle n1"}, ActionRefuse, []Code{CodeNoPowerFence}},
		{"an obstacle of another node", []string{"obstacle n2"}, ActionWait, off},

		// The power covers all that a pod can write.
		{"a hostPath and an inline volume", []string{"pod db-0 on=n1 uses=data has=hostPath,inline"}, ActionWait, off},
		{"a driver without attachments", []string{"driver attach-not-required"}, ActionWait, off},
		{"volumes of two drivers", []string{usesBoth}, ActionWait, off},
		{"a fence that does not answer", []string{"attached data n1 fenced"}, ActionWait, off},

		// It must free a pod.
		{"nowhere to go", []string{"pod db-0 on=n1 uses=data" + pinned}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"no controller", []string{"pod db-0 on=n1 uses=data owner=none"}, ActionRefuse, []Code{CodeOwnerless}},
		{"lost data", []string{"verdict data everywhere state=DataLoss"}, ActionRefuse, []Code{CodeVolumeUnusable}},
		{"an attachment that a pod waits for", []string{leftover, successor}, ActionWait, off},
		{"an attachment without a pod", []string{leftover, "remove pod db-0"}, ActionReport, []Code{CodeNoUser}},
		{"an attachment that blocks no pod", []string{leftover, successor, "volume data modes=RWX"}, ActionReport, []Code{CodeNoUser}},
		{"a pod that waits for another volume", []string{leftover, "pod db-0 on=n2 uses=share phase=Pending"}, ActionReport, []Code{CodeNoUser}},
		{"a pod that waits on a failed node", []string{leftover, successor, "node n2 not-ready", "policy max-failing-nodes=100%"}, ActionReport, []Code{CodeNoUser}},

		// The operator's settings count for all that the machine runs.
		{"cordoned", []string{"node n1 not-ready cordoned", "verdict data n1 source=node age=24h"}, ActionWait, []Code{CodeMaintenance}},
		{"cordoned, and the pod is being deleted", []string{"node n1 not-ready cordoned", "pod db-0 on=n1 uses=data stop=10s"}, ActionWait, []Code{CodeMaintenance}},
		{"cordoned, and only the attachment is left", []string{leftover + " cordoned", successor}, ActionWait, []Code{CodeMaintenance}},
		{"a paused node", []string{"node n1 not-ready" + paused}, ActionRefuse, []Code{CodePaused}},
		{"a paused driver of another pod", []string{"other-driver" + paused, "pod web on=n1 uses=share", "policy drivers=" + testDriver}, ActionRefuse, []Code{CodePaused}},
		{"a paused driver without a pod there", []string{"other-driver" + paused, "pod web on=n2 uses=share"}, ActionWait, off},
		{"another pod has opted out", []string{"pod web on=n1 uses=share" + optOut}, ActionRefuse, []Code{CodeOptedOut}},
		{"so has one with a local volume", []string{"volume disk local=n1", "pod web on=n1 uses=disk" + optOut}, ActionRefuse, []Code{CodeOptedOut}},
		{"so has one without a claim", []string{"pod web on=n1 has=emptyDir" + optOut}, ActionRefuse, []Code{CodeOptedOut}},
		{"so has one that has finished", []string{"pod web on=n1 phase=Succeeded" + optOut}, ActionWait, off},
		{"a pod without a claim has not opted in", []string{"policy scope=opt-in", "claim data" + optIn, "pod web on=n1"}, ActionWait, off},
		{"another pod has not opted in", []string{"policy scope=opt-in", "claim data" + optIn, "pod web on=n1 uses=share"}, ActionRefuse, []Code{CodeOptedOut}},
		{"all have opted in", []string{"policy scope=opt-in", "namespace default" + optIn, "pod web on=n1 uses=share"}, ActionWait, off},

		// The limits.
		{"a new leader", []string{"started"}, ActionWait, []Code{CodeHoldOff}},
		{"too many nodes fail", []string{"node n2 not-ready"}, ActionWait, []Code{CodeBreakerOpen}},
		{"too many fail with a limit of 100%", []string{"node n2 not-ready", "policy max-failing-nodes=100%", "node n4"}, ActionRefuse, []Code{CodeNoPowerFence}},
		{"too many are about to", []string{"pod web on=n2 uses=share", "verdict share n2 source=node unconfirmed"}, ActionWait, []Code{CodeStormSuspected}},

		// Only this process can switch the machine off.
		{"a driver with a sidecar", []string{"driver sidecar"}, ActionWait, []Code{CodeSidecarFirst}},
		{"a pod that this sidecar cannot fence", []string{"driver sidecar", usesBoth, "verdict share n1 source=node"}, ActionWait, off},
	})
}

func TestNoMachineIsSwitchedOffAsATrial(t *testing.T) {
	w := hung("node n2 not-ready")
	w.decide()
	w.now = w.now.Add(w.policy.StormCooldown)
	d := w.decide()
	wantAnswer(t, d, "data", ActionWait, CodeBreakerOpen)
	if why := d.Answers[0].Primary(); d.Brake.State != BreakerHalfOpen || !why.Look.IsZero() {
		t.Errorf("the breaker is %s, and the answer promises a time: %+v", d.Brake.State, why)
	}
}

func TestNoMachineIsSwitchedOffForAWorkloadThatKeepsMoving(t *testing.T) {
	w := hung()
	w.memory.Workloads = map[budget.Workload]budget.History{{Owner: "owner-db", Member: "db-0"}: {Moves: w.policy.Backoff.Free, Last: noon}}
	wantAnswer(t, w.decide(), "data", ActionWait, CodeBackoff)
}

func TestSidecarHasItsTimeBeforeThePowerFence(t *testing.T) {
	w := hung("driver sidecar")
	w.now = noon.Add(sidecarGrace - time.Second)
	if d := w.decide(); len(switchedOff(d)) > 0 || !d.Look.Equal(noon.Add(sidecarGrace)) {
		t.Errorf("before its time is over: %s", renderDecision(d, w.now))
	}
	w.now = noon.Add(sidecarGrace)
	wantAnswer(t, w.decide(), "data", ActionWait, CodePowerOff)
	for name, w := range map[string]*world{
		"the machine is off":             hung("driver sidecar", "node n1 off"),
		"the sidecar has moved the pods": hung("driver sidecar", leftover, successor, "attached data n1 fenced deleting"),
	} {
		if d := decide(w.snapshot(), noon.Add(time.Hour)); len(d.Answers) > 0 {
			t.Errorf("%s: %s", name, renderDecision(d, noon))
		}
	}
}

func TestForceDeletedPodOfASidecarIsFreed(t *testing.T) {
	for name, attachment := range map[string]string{"without a fence": "attached data n1", "with a fence that does not answer": "attached data n1 fenced"} {
		t.Run(name, func(t *testing.T) {
			w := hung("driver sidecar", leftover, successor, attachment)
			w.now = noon.Add(sidecarGrace)
			wantAnswer(t, w.decide(), "data", ActionWait, CodePowerOff)
		})
	}
}

func TestPowerOffForThePodOfASidecarCountsAsOneMove(t *testing.T) {
	w := hung("driver sidecar")
	for range w.policy.Backoff.Free + 1 {
		w.now = w.now.Add(sidecarGrace)
		wantAnswer(t, w.decide(), "data", ActionWait, CodePowerOff)
	}
	if history := w.memory.Workloads[budget.Workload{Owner: "owner-db", Member: "db-0"}]; history.Moves != 1 {
		t.Errorf("history %+v, want one move", history)
	}
}

func (r *rig) wantPower(hasPodsToMove bool, off ...string) {
	r.t.Helper()
	r.awaitReconcile()
	if got, has := r.c.PowerOffs(), r.c.HasPodsToMove("n1"); !slices.Equal(got, off) || has != hasPodsToMove || r.c.HasPodsToMove("n2") {
		r.t.Fatalf("switches off %v, want %v; n1 has pods to move: %t, want %t", got, off, has, hasPodsToMove)
	}
}

func TestPodsAreSentOnlyOnceTheMachineIsOff(t *testing.T) {
	w := hung()
	run(t, w, func(_ *testing.T, r *rig) {
		r.wantPower(false)
		r.health.set(w.listVerdicts()...)
		r.wantSent("", 10*time.Minute)
		r.wantPower(true, "n1")
		r.wantEvents("Pod/db-0 Warning FailoverDelayed: Volume h-data (PersistentVolume data) is inaccessible from node n1, and its pods are not moved yet: PowerOff")
		fakeapi.Edit(r.client, "", "n1", func(node *v1.Node) {
			node.Status.NodeInfo.BootID = "boot-1"
			node.Spec.Taints = []v1.Taint{{Key: v1.TaintNodeOutOfService, Value: volume.PowerTaintValue("boot-1"), Effect: v1.TaintEffectNoExecute}}
		})
		r.wantSent("data", time.Second)
		r.wantPower(true)
		fakeapi.Delete[v1.Pod](r.client, "default", "db-0")
		r.wantPower(false)
	})
}

func TestOrderToSwitchOffWaitsForThePlanOfALeaseThatHasExpired(t *testing.T) {
	w := hung()
	run(t, w, func(t *testing.T, r *rig) {
		r.health.set(w.listVerdicts()...)
		r.wantPower(true, "n1")

		// No signal follows, as if the next plan took long.
		r.health.mu.Lock()
		r.health.overdue = []string{"n2"}
		r.health.mu.Unlock()
		if off := r.c.PowerOffs(); len(off) > 0 {
			t.Errorf("switches off %v by a plan that has not counted n2", off)
		}
	})
}

func TestControllerAsksForAPowerOffOnlyIfItEnforcesOne(t *testing.T) {
	for name, tc := range map[string]struct {
		world *world
		event string
		off   []string
	}{
		"observe":            {hung("policy mode=observe"), "Pod/db-0 Warning FailoverWouldMove: would switch the machine off", nil},
		"an obstacle":        {hung("obstacle n1"), "Pod/db-0 Warning FailoverRefused: is not switched off: it has no device", nil},
		"a pod waits, on n2": {hung(leftover, successor), "Pod/db-0 Warning FailoverDelayed: PowerOff", []string{"n1"}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, tc.world, func(_ *testing.T, r *rig) {
				r.health.set(tc.world.listVerdicts()...)
				r.wantPower(false, tc.off...)
				if tc.off == nil {
					r.wantEvents(tc.event)
				} else {
					r.wantEvents(tc.event, "VolumeAttachment/va-data-n1 Warning FailoverDelayed")
				}
			})
		})
	}
}
