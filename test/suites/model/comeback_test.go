package model

import (
	"context"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestPodCreatedUnderTheTaintKeepsNoMachineOff(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.run(time.Second)
		w.await("the machine is on", time.Minute, func() bool {
			pod := newPod("pinned-"+time.Now().Format("0405"), "n0", "ReplicaSet")
			pod.CreationTimestamp = metav1.Now()
			w.api.Add(pod)
			return w.machine("n0").on
		})
	})
}

func TestPodThatKubernetesLeavesKeepsNoMachineOff(t *testing.T) {
	for event, denied := range map[string]bool{"Deleted a pod": false, "the error names a pod": true} {
		t.Run(event, func(t *testing.T) {
			play(t, setup{prepare: func(w *world) { w.stalled = true }}, func(w *world) {
				w.cut("n0")
				w.awaitTaint("n0")
				w.run(110 * time.Second)
				w.wantSwitched("off n0")
				w.wantGauge("ha_sidecar_power_machines", 1, "Off")
				w.wantGauge("ha_sidecar_power_offs_last_hour", 1)
				if denied {
					w.do(func() { w.failRequests("delete", "pods") })
				}
				w.awaitCall("on n0")
				w.wantEvent(event)
			})
		})
	}
}

func TestMachineWaitsForAPodThatNothingHasBegunToDelete(t *testing.T) {
	play(t, setup{prepare: func(w *world) {
		w.stalled = true
		w.api.Add(newPod("report", "n0", "Job"))
	}}, func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.awaitCall("on n0")
		w.wantEvent("Deleted a pod")
	})
}

func TestMachineWaitsForATerminatingPodThatToleratesTheTaint(t *testing.T) {
	play(t, setup{prepare: func(w *world) { w.stalled = true }}, func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.do(func() { w.editPod("daemon", terminate); fakeapi.Delete[v1.Pod](w.api, namespace, "web") })
		w.awaitCall("on n0")
		w.wantEvent(powerfence.EventPodDeleted)
	})
}

func TestUndeletablePodWithAClaimKeepsTheMachineOffAndIsNamed(t *testing.T) {
	play(t, setup{prepare: func(w *world) { w.stalled = true }}, func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.run(110 * time.Second)
		w.do(func() {
			pod := newPod("backup", "n0", "DaemonSet")
			pod.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "other"}}}}
			pod.CreationTimestamp = metav1.NewTime(time.Now().Add(-time.Hour))
			w.api.Add(pod)
			w.failRequests("delete", "pods")
		})
		w.run(emptiedWithin)
		w.wantSwitched("off n0")
		w.wantEvent(powerfence.EventStaysOff, "status names them")
		w.wantMention(w.status(), "have left it: pod ns/backup")
	})
}

func TestNodeThatReturnsDuringItsOffAndKeepsRunningStopsAllFencing(t *testing.T) {
	play(t, fences["wrong machine"].setup, func(w *world) {
		w.onOperation("status", 1, func(op operation) error {
			w.do(func() { w.reconnect(w.machine("n0")) })
			return op.perform()
		})
		w.cut("n0")
		w.await("the stop", 3*time.Minute, w.isStopped)
	})
}

// The node gets no taint, and so its pods still wait for a fence when it falls silent.
func TestMachineThatReturnedDuringItsOffIsNotSwitchedOffWhileItBoots(t *testing.T) {
	for _, value := range []string{"5s", "lease", "notready"} {
		t.Run(value, func(t *testing.T) {
			play(t, setup{commonFlags: []string{nodeFailureFlag + value}}, func(w *world) {
				w.do(func() { w.machine("n0").bootTime = 2 * time.Minute })
				w.onOperation("off", 1, func(op operation) error {
					w.do(func() { w.reconnect(w.machine("n0")) })
					time.Sleep(renewInterval + time.Second)
					return op.perform()
				})
				w.cut("n0")

				w.run(5 * time.Minute)
				w.await("all pods run", 0, w.allRun)
				w.wantSwitched("off n0", "on n0")
			})
		})
	}
}

func TestDeadSpareDeviceDoesNotDelayTheStartForEver(t *testing.T) {
	prepare := func(w *world) { w.devices["pdu-n0"], w.machine("n0").bootTime = refuses, time.Hour }
	play(t, setup{file: twoDevices, prepare: prepare}, func(w *world) {
		w.cut("n0")
		w.awaitCall("on n0")
		w.run(time.Minute)
		w.wantGauge("ha_sidecar_power_machines", 1, "On")
		w.wantEvent(powerfence.EventCallFailed, "spare power device")
	})
}

func TestWrongEntryFailsItsTestWithoutAStatusAfterTheOff(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.do(func() {
			w.devices["n4"] = func(ctx context.Context, a action) error {
				err := w.wiredTo("n3")(ctx, a)
				if err != nil {
					return errNoAnswer
				}
				return nil
			}
		})
		w.testPower("n4", false)
		if w.problem(status.PowerTestFailed) == "" {
			t.Error("the entry has not failed")
		}
	})
}

func TestAzuresOwnTaintKeepsNoMachineOff(t *testing.T) {
	prepare := func(w *world) { w.editNode("n0", func(node *v1.Node) { node.Spec.ProviderID = "azure://n0" }) }
	play(t, setup{file: strings.ReplaceAll(oneDevice, "test:", "azure:"), prepare: prepare}, func(w *world) {
		taints := []v1.Taint{
			{Key: "node.cloudprovider.kubernetes.io/shutdown", Effect: v1.TaintEffectNoSchedule},
			{Key: v1.TaintNodeOutOfService, Effect: v1.TaintEffectNoExecute},
		}
		w.onOperation("status", 1, func(op operation) error {
			w.do(func() { w.editNode("n0", func(node *v1.Node) { node.Spec.Taints = taints }) })
			return op.perform()
		})
		w.cut("n0")
		w.awaitCall("on n0")
		if w.pods["web"] != nil {
			t.Error("the machine was switched on before its pods had left")
		}
	})
}

func TestFailedStartIsRepeatedAndReported(t *testing.T) {
	play(t, setup{prepare: func(w *world) { w.machine("n0").bootTime = time.Hour }}, func(w *world) {
		w.cut("n0")
		w.awaitCall("on n0")
		w.run(10 * time.Second)
		w.do(func() { w.powerOff(w.machine("n0")) })
		w.run(11 * time.Minute)
		w.wantSwitched("off n0", "on n0", "on n0")
		w.wantEvent(powerfence.EventNotBack, "has not reported a new boot")
	})
}

func TestForecastFollowsTheAnswersOfTheDevices(t *testing.T) {
	for name, tc := range map[string]struct {
		file    string
		prepare func(*world)
		after   time.Duration
		want    status.Result
	}{
		"no answer yet":   {oneDevice, func(w *world) { w.devices["n0"] = hangs }, 30 * time.Second, status.Unknown},
		"a spare is down": {twoDevices, func(w *world) { w.devices["pdu-n0"] = refuses }, time.Minute, status.Moves},
		"one lost answer": {oneDevice, func(w *world) { w.devices["n0"] = failsOnce(actionStatus, w.wiredTo("n0")) }, 2 * time.Minute, status.Moves},
		"each off fails":  {oneDevice, func(w *world) { w.devices["n0"], w.machine("n0").cut = refuses, true }, 2 * time.Minute, status.Blocked},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{file: tc.file, prepare: tc.prepare}, func(w *world) {
				w.run(tc.after)
				if got := w.forecast("db-0"); got.DeadNode.Result != tc.want || got.PowerLoss.Way == status.PowerFence {
					t.Errorf("the forecast is %+v, want %s", got, tc.want)
				}
			})
		})
	}
}
