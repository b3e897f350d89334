package model

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestFailedNodeIsSwitchedOffAndOn(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.cut("n0")
		// The last renewal was five seconds before, and the model's Kubernetes takes one to evict a pod and three to start it.
		w.await("the pods run elsewhere", monitorGrace+3*time.Second, w.allRun)
		w.await("the node is back", time.Minute, w.isWhole)
		w.wantSwitched("off n0", "on n0")
		for _, reason := range []string{powerfence.EventSwitchingOff, powerfence.EventSwitchedOff, powerfence.EventSwitchedOn, powerfence.EventEnded} {
			if events := w.eventsWith("n0 " + reason); len(events) != 1 {
				t.Errorf("events %q, want one %s", events, reason)
			}
		}
		requests := w.leader.requests.Load()
		w.run(5 * time.Minute)
		if got, want := w.leader.requests.Load()-requests, 3*int64(5*time.Minute/reloadInterval); got != want {
			t.Errorf("%d requests while idle, want the %d for the three ConfigMaps", got, want)
		}
	})
}

// failThen cuts n0 off, and runs f so long after the node has become Unknown.
func failThen(after time.Duration, f func(*world)) func(*world) {
	return func(w *world) {
		w.cut("n0")
		w.run(monitorGrace - 5*time.Second + after)
		w.do(func() { f(w) })
	}
}

func TestMachineIsNotSwitchedOff(t *testing.T) {
	const early = -30 * time.Second
	eager, slowNodes := setup{eagerPlanner: true}, setup{lag: map[string]time.Duration{"nodes": 5 * time.Second}}
	trusting := setup{eagerPlanner: true, eagerHeartbeats: true}
	for name, tc := range map[string]struct {
		setup    setup
		scenario func(*world)
		event    string
	}{
		"observe":   {setup: setup{mode: plan.ModeObserve}, scenario: func(w *world) { w.cut("n0") }},
		"no device": {setup{file: "devices: []"}, func(w *world) { w.cut("n0") }, "no entry of --power-config"},
		"cordoned":  {scenario: failThen(early, func(w *world) { w.editNode("n0", cordon) }), event: "Maintenance"},
		"one pod has opted out": {scenario: failThen(early, func(w *world) {
			w.editPod("files-0", func(pod *v1.Pod) { pod.Annotations = map[string]string{volume.ScopeKey: "false"} })
		}), event: "OptedOut"},
		"cordoned behind the cache":    {setup: slowNodes, scenario: failThen(2*time.Second, func(w *world) { w.editNode("n0", cordon) })},
		"an obstacle behind the cache": {setup: slowNodes, scenario: failThen(2*time.Second, func(w *world) { w.annotate("n0", powerfence.AnnotationReadsOff, "sh") })},
		"stopped a moment ago":         {setup: slowNodes, scenario: failThen(2*time.Second, (*world).stopFencing)},
		"the stop cannot be read":      {scenario: failThen(early, func(w *world) { w.failRequests("get", "configmaps") }), event: "checking for ConfigMap"},
		"the record cannot be written": {scenario: failThen(early, func(w *world) { w.intercept = func(operation) error { return errCut } }), event: "writing annotation"},
		"it returns just before the record": {scenario: func(w *world) {
			w.onOperation("write", 1, func(op operation) error {
				w.do(func() { w.reconnect(w.machine("n0")) })
				return op.perform()
			})
			w.cut("n0")
		}},
		// The Planner may be behind. These hold without it.
		"paused":                {setup: eager, scenario: failThen(early, func(w *world) { w.annotate("n0", volume.AnnotationPaused, "firmware") })},
		"a user has tainted it": {setup: eager, scenario: failThen(early, func(w *world) { w.taintByHand(w.machine("n0")) })},
		"an obstacle":           {setup: eager, scenario: failThen(early, func(w *world) { w.annotate("n0", powerfence.AnnotationReadsOff, "sh") })},
		"it renews its Lease behind the cache": {
			setup: setup{eagerPlanner: true, lag: map[string]time.Duration{"nodes": 5 * time.Second, "leases": 15 * time.Second}},
			scenario: failThen(2*time.Second, func(w *world) {
				m := w.machine("n0")
				m.cut, m.mute = false, true
				w.renew(m)
			}),
		},
		"it is slow to renew after an outage": {setup: eager, scenario: func(w *world) {
			w.do(func() { w.setAPIDown(true) })
			w.run(time.Minute)
			w.do(func() { w.setAPIDown(false) })
		}},
		"overdue, but back before it is Unknown": {setup: trusting, scenario: failThen(-3*time.Second, func(w *world) { w.reconnect(w.machine("n0")) })},
		"Unknown, but it renews its Lease": {setup: trusting, scenario: func(w *world) {
			w.do(func() {
				w.machine("n0").mute = true
				w.setReady("n0", v1.ConditionUnknown)
			})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, tc.setup, func(w *world) {
				tc.scenario(w)
				w.run(70 * time.Second)
				w.wantSwitched()
				if tc.event != "" {
					w.wantEvent(tc.event)
				}
			})
		})
	}
}

// Both pods tolerate the taint, so Kubernetes removes neither.
func TestSidecarMovesItsPodOnTheTaint(t *testing.T) {
	play(t, setup{sidecar: true}, func(w *world) {
		w.do(func() {
			w.tolerate()
			w.editPod("db-0", func(pod *v1.Pod) { pod.Spec.Tolerations = toleratesAll })
		})
		w.cut("n0")
		w.awaitCall("on n0")
		if pod := w.pods["db-0"]; pod.Spec.NodeName == "n0" || w.nodes["n0"].Annotations[volume.HoldKey(blockDriver)] == "" {
			t.Errorf("the pod is on %s, and n0 has annotations %v: want it moved by the sidecar", pod.Spec.NodeName, w.nodes["n0"].Annotations)
		}
		w.finish()
		w.wantSwitched("off n0", "on n0")
	})
}

func TestLeaderOnTheFailedNodeExits(t *testing.T) {
	play(t, setup{ownNode: "n0"}, func(w *world) {
		w.cut("n0")
		w.await("it exits", time.Minute, func() bool { return strings.Contains(fmt.Sprint(w.leader.exit), "the node of this pod has failed") })
		w.wantSwitched()
		w.do(func() { w.kill(0); w.ownNode = "n1" })
		w.awaitTaint("n0")
		w.finish()
	})
}

func TestNodeIsNotTaintedWithoutProof(t *testing.T) {
	for name, tc := range map[string]struct {
		device deviceFunc
		event  string
	}{
		"the agent hangs":            {hangs, "no answer"},
		"the agent fails":            {refuses, "no answer"},
		"the machine still reads on": {func(context.Context, action) error { return nil }, "reads the machine as on"},
		"the status is unknown":      {func(_ context.Context, a action) error { return map[action]error{actionStatus: errNoAnswer}[a] }, "no answer"},
		"every action exits with 2":  {readsOff, "exit status 2"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.do(func() { w.devices["n0"] = tc.device })
				w.cut("n0")
				w.run(3 * time.Minute)
				w.wantEvent("n0 "+powerfence.EventCallFailed, tc.event)
				if calls := w.count("off n0"); w.taints > 0 || calls < 2 || calls > 10 {
					t.Errorf("%d taints after %d calls of off, want none, and retries with a backoff", w.taints, calls)
				}
				w.finish() // also if the device stays dead
			})
		})
	}
}

// The device is wrong in each case, and the sign of life is all that shows it.
func TestNodeThatShowsLifeDuringTheCallIsNotTainted(t *testing.T) {
	for name, life := range map[string]func(*world, *machine){"Lease": (*world).renew, "status": (*world).reportStatus} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{prepare: func(w *world) { w.devices["n0"], w.lying = pretends(), true }}, func(w *world) {
				w.onOperation("off", 1, func(op operation) error {
					w.do(func() { life(w, w.machine("n0")) })
					return op.perform()
				})
				w.cut("n0")
				w.awaitCall("off n0")
				w.do(func() { w.machine("n0").cut = false })
				w.await("power fencing stops", time.Minute, w.isStopped)
				if w.taints > 0 {
					t.Error("the node was tainted")
				}
			})
		})
	}
}

func TestOldProofIsNotReliedOn(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.onOperation("write", 2, func(op operation) error {
			time.Sleep(offProvesFor + time.Second)
			w.do(func() { w.annotate("n0", "example.com/conflict", "1") })
			return op.perform()
		})
		w.cut("n0")
		w.awaitTaint("n0")
		w.wantSwitched("off n0", "off n0")
	})
}

func TestSecondDeviceServesIfTheFirstHangs(t *testing.T) {
	play(t, setup{file: twoDevices}, func(w *world) {
		w.do(func() { w.devices["n0"] = hangs })
		w.cut("n0")
		w.awaitCall("on n0")
		w.wantSwitched("off n0", "off pdu-n0", "on pdu-n0", "on n0")
		w.finish()
	})
}

// Each case loses the lease just after an operation, and the invariants catch the next.
func TestNothingIsSentWithoutTheLease(t *testing.T) {
	for _, n := range []int{0, 2, 3} {
		fences["wrong machine"].disturb(t, n, func(w *world, op operation) error {
			defer w.do(func() { w.depose(15 * time.Second) })
			time.AfterFunc(30*time.Second, op.by.stop)
			return op.perform()
		})
	}
}

func TestMassFailureSwitchesNothingOff(t *testing.T) {
	outage := func(w *world, d time.Duration, meanwhile func()) {
		w.do(func() { w.setAPIDown(true); meanwhile() })
		w.run(d)
		w.do(func() { w.setAPIDown(false) })
	}
	for name, scenario := range map[string]func(*world){
		"API outage":                   func(w *world) { outage(w, 3*time.Minute, func() {}) },
		"API outage with a new leader": func(w *world) { outage(w, 3*time.Minute, func() { w.kill(3 * time.Minute) }) },
		"all Leases stale":             func(w *world) { w.cut("n0", "n1", "n2", "n3", "n4", "n5") },
		// For longer than the circuit breaker takes to allow a trial.
		"half cut off": func(w *world) { w.cut("n0", "n1", "n2"); w.run(10 * time.Minute) },
		"5 seconds apart": func(w *world) {
			for _, m := range w.machines[:maxFailing+1] {
				w.cut(m.name)
				w.run(5 * time.Second)
			}
		},
		"uninstall": func(w *world) {
			w.cut("n0")
			w.run(40 * time.Second)
			w.do(func() { w.kill(time.Hour) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{nodes: 6}, func(w *world) {
				scenario(w)
				w.run(2 * time.Minute)
				w.finish()
				w.run(time.Minute)
				w.wantSwitched()
			})
		})
	}
}

func TestLastNodesHaveTimeToReturnFromAMassFailure(t *testing.T) {
	play(t, setup{noBreaker: true}, func(w *world) {
		w.cut("n0", "n1", "n2", "n3")
		w.run(2 * time.Minute)
		for _, m := range w.machines[1:4] {
			w.do(func() { w.reconnect(m) })
			w.run(25 * time.Second)
		}
		w.wantSwitched()
		w.awaitTaint("n0")
	})
}

// For its first 22 seconds it finds no Lease overdue.
func TestNewLeaderCountsFailingNodesFirst(t *testing.T) {
	play(t, setup{idle: true, flags: []string{"--hold-off=0s"}}, func(w *world) {
		w.cut("n0")
		w.run(30 * time.Second)
		w.cut("n1", "n2")
		w.run(17 * time.Second)
		w.do(w.startLeader)
		w.run(time.Minute)
		w.wantSwitched()
	})
}

// Kubelets whose certificates expire fail one by one, and a boot does not cure them.
func TestNodesThatAreNotBackCountAgainstTheMajority(t *testing.T) {
	play(t, setup{nodes: 6}, func(w *world) {
		for _, m := range w.machines[:maxFailing+2] {
			w.do(func() { m.bootTime = time.Hour })
			w.cut(m.name)
			w.run(2 * time.Minute)
		}
		w.run(6 * time.Minute)
		w.wantSwitched("off n0", "on n0", "off n1", "on n1")
	})
}
