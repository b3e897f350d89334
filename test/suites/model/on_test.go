package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestMachineStaysOff(t *testing.T) {
	restore := func(w *world) { w.writeFile(oneDevice) }
	for name, tc := range map[string]struct {
		// hold runs just after the machine is off.
		hold, release func(*world)
		event         string
	}{
		"a pod that tolerates the taint is yet to be moved": {
			func(w *world) { w.tolerate(); w.failRequests("delete", "pods") }, func(w *world) { w.api.SetFault(nil) }, "still bound",
		},
		"powerOn is false":       {func(w *world) { w.writeFile(oneDevice + "powerOn: false") }, restore, "powerOn is false"},
		"its device was removed": {func(w *world) { w.writeFile("devices: []") }, restore, "no power device any more"},
		"paused": {
			func(w *world) { w.annotate("n0", volume.AnnotationPaused, "repair") }, func(w *world) { w.annotate("n0", volume.AnnotationPaused, "") }, "is paused",
		},
		"cordoned": {
			func(w *world) { w.editNode("n0", cordon) },
			func(w *world) { w.editNode("n0", func(node *v1.Node) { node.Spec.Unschedulable = false }) }, "may be under repair",
		},
		"a user has tainted it": {
			func(w *world) { w.editNode("n0", func(node *v1.Node) { node.Spec.Taints = []v1.Taint{usersTaint} }) },
			func(w *world) { w.removeTaints("n0", isUsersTaint) }, "may rely on its being off",
		},
	} {
		t.Run(name, func(t *testing.T) {
			// With the lag, the garbage collector comes after the next reading of the file.
			play(t, setup{lag: map[string]time.Duration{"pods": 3 * time.Second}}, func(w *world) {
				w.onOperation("status", 1, func(op operation) error {
					w.do(func() { tc.hold(w) })
					return op.perform()
				})
				w.cut("n0")
				w.run(monitorGrace + emptiedWithin)
				w.wantSwitched("off n0")
				if events := w.eventsWith("n0 "+powerfence.EventStaysOff, tc.event); len(events) != 1 {
					t.Errorf("events %q, want one with %q", events, tc.event)
				}
				w.do(func() { tc.release(w) })
				w.finish()
			})
		})
	}
}

func TestMachineWaitsALimitedTimeForItsVolumesToDetach(t *testing.T) {
	play(t, setup{prepare: func(w *world) { w.detachStalled = true }}, func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.run(detachTimeout - 2*time.Second)
		w.wantSwitched("off n0")
		w.run(4 * time.Second)
		w.wantSwitched("off n0", "on n0")
	})
}

func TestNewLeaderWaitsForAPodThatToleratesTheTaint(t *testing.T) {
	file := `devices: [{providerID: "test://{{id}}", agent: sh, timeout: 5s, parameters: {plug: "{{id}}"}}]`
	play(t, setup{file: file, prepare: (*world).tolerate}, func(w *world) {
		w.onOperation("write", 2, func(op operation) error {
			w.do(func() { w.kill(30 * time.Second) })
			return op.perform()
		})
		w.cut("n0")
		w.awaitCall("on n0")
		if pod := w.pods["files-0"]; pod != nil && pod.Spec.NodeName == "n0" {
			t.Error("the machine was switched on before the pod was moved")
		}
	})
}

func TestTaintStaysUntilTheNewBootReports(t *testing.T) {
	play(t, setup{prepare: func(w *world) { w.machine("n0").bootTime = 5 * time.Minute }}, func(w *world) {
		w.cut("n0")
		w.awaitCall("on n0")
		w.run(4 * time.Minute)
		if !w.isTainted("n0") {
			t.Error("the taint is gone")
		}
		w.finish()
		w.wantSwitched("off n0", "on n0")
	})
}

// In each case the first "off" fails, and takes effect after 50 seconds. No pod then calls for another fence.
func TestLateOffLeavesNoMachineOff(t *testing.T) {
	for name, tc := range map[string]struct {
		file string
		// dies kills the leader during that call.
		dies bool
		then func(*world)
	}{
		"a second device":  {file: twoDevices, then: func(w *world) { w.awaitTaint("n0") }},
		"a second leader":  {dies: true, then: func(w *world) { w.awaitTaint("n0") }},
		"the node returns": {then: func(w *world) { w.do(func() { w.reconnect(w.machine("n0")); w.editPod("db-0", optOut) }) }},
		"the move waits for this node, among others": {then: func(w *world) {
			w.cut("n1", "n2")
			w.do(func() { w.setReady("n1", v1.ConditionUnknown); w.setReady("n2", v1.ConditionUnknown) })
			w.awaitCall("on n0")
		}},
		"a user starts the machine": {file: twoDevices, then: func(w *world) {
			w.await("the pods have left", time.Minute, w.allRun)
			w.do(func() { w.powerOn(w.machine("n0")) })
			w.await("the taint goes", 20*time.Second, func() bool { return !w.isTainted("n0") })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{file: tc.file, prepare: func(w *world) { w.machine("n0").bootTime = 3 * time.Second }}, func(w *world) {
				w.onOperation("off", 1, func(op operation) error {
					w.later(50*time.Second, func() { _ = op.perform() })
					if tc.dies {
						w.do(func() { w.kill(0) })
					}
					return errNoAnswer
				})
				w.cut("n0")
				w.await("the call has failed", time.Minute, func() bool { return isBeingFenced(w.nodes["n0"]) })
				tc.then(w)
				w.finish()
			})
		})
	}
}

func optOut(pod *v1.Pod) { pod.Annotations = map[string]string{"ha-sidecar.io/failover": "disabled"} }

func TestMachineThatAFailedCallHasHitIsSwitchedOn(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.do(func() { w.devices["n0"] = w.wiredTo("n1"); w.editNode("n1", cordon) })
		w.onOperation("off", 1, func(op operation) error {
			_ = op.perform()
			w.do(func() { w.reconnect(w.machine("n0")) })
			return errNoAnswer
		})
		w.cut("n0")
		w.awaitCall("off n0")
		w.finish()
		w.wantSwitched("off n0", "on n0")
	})
}

func TestTaintWithoutARecordIsFinished(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.do(func() { w.annotate("n0", powerfence.AnnotationRecord, "") })
		w.finish()
	})
}

func TestNextDeviceIsNotSwitchedOnAfterAPause(t *testing.T) {
	play(t, setup{file: twoDevices}, func(w *world) {
		w.do(func() { w.devices["pdu-n0"] = hangs })
		w.cut("n0")
		w.awaitCall("on pdu-n0")
		w.do(func() { w.annotate("n0", volume.AnnotationPaused, "repair") })
		w.run(2 * time.Minute)
		w.wantSwitched("off n0", "on pdu-n0")
	})
}

func TestOnIsRetried(t *testing.T) {
	play(t, setup{prepare: func(w *world) { w.devices["n0"] = failsOnce(actionOn, w.wiredTo("n0")) }}, func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.finish()
		w.wantSwitched("off n0", "on n0", "on n0")
		w.wantEvent(powerfence.EventCallFailed, "switching the machine on")
	})
}
