package model

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// withInstanceStore makes n4 an EC2 instance with a local volume.
func withInstanceStore(w *world) {
	w.editNode("n4", func(node *v1.Node) {
		node.Spec.ProviderID, node.Labels = "aws:///zone/n4", map[string]string{v1.LabelHostname: "n4"}
	})
	onNode := v1.NodeSelectorTerm{MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{"n4"}}}}
	w.api.Add(&v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "nvme"}, Spec: v1.PersistentVolumeSpec{
		PersistentVolumeSource: v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: "/mnt/nvme"}},
		ClaimRef:               &v1.ObjectReference{Namespace: namespace, Name: "replica"},
		NodeAffinity:           &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{onNode}}},
	}})
}

func TestMachineIsSparedIfAStopErasesItsLocalVolumes(t *testing.T) {
	play(t, setup{file: rightEntries, prepare: withInstanceStore}, func(w *world) {
		w.cut("n4")
		w.run(2 * time.Minute)
		w.wantSwitched()
		w.wantEvent("NoPowerFence", "nvme", "localDisks: expendable")
		w.writeFile(strings.ReplaceAll(rightEntries, "agent:", "localDisks: expendable, agent:"))
		w.awaitTaint("n4")
	})
}

func TestNoRemedyErasesLocalVolumes(t *testing.T) {
	for name, s := range map[string]setup{
		"with a power device":    {file: rightEntries},
		"without a power device": {file: strings.ReplaceAll(rightEntries, "node: n4", "node: n9")},
		"without a power fence":  {noPower: true},
	} {
		t.Run(name, func(t *testing.T) {
			s.prepare = withInstanceStore
			play(t, s, func(w *world) {
				w.cut("n4")
				w.run(3 * time.Minute)
				for _, o := range append(w.readWithoutLeader(), w.outageOf("db-4")) {
					w.wantMention(o.Remedy, "do not switch off node n4, because that erases local PersistentVolumes (nvme)")
					if o.Command != "" {
						t.Errorf("the command is %q", o.Command)
					}
				}
			})
		})
	}
}

func TestPowerTestErasesNoLocalVolume(t *testing.T) {
	play(t, setup{file: rightEntries, idle: true, prepare: withInstanceStore}, func(w *world) {
		w.drainForTest("n4")
		if _, err := w.prove("n4", 0); err == nil || !strings.Contains(err.Error(), "nvme") {
			t.Errorf("error %v", err)
		}
		w.wantSwitched()
	})
}

func TestDaemonThatOptsOutSparesItsMachine(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.do(func() {
			w.editPod("daemon", func(pod *v1.Pod) { pod.Labels = map[string]string{volume.ScopeKey: "disabled"} })
		})
		w.run(time.Second)
		if o := w.forecast("db-0").DeadNode; o.Reason != "NeighbourOptedOut" {
			t.Errorf("forecast %+v", o)
		}
		w.cut("n0")
		w.run(2 * time.Minute)
		w.wantSwitched()
		w.wantEvent("NeighbourOptedOut", "ns/daemon")
	})
}

func TestDelayOutlivesTheLeader(t *testing.T) {
	play(t, setup{file: oneDevice + "delay: 3m"}, func(w *world) {
		if o := w.forecast("db-0").DeadNode; o.Result != status.Delayed {
			t.Errorf("forecast %+v", o)
		}
		w.cut("n0")
		w.run(monitorGrace + time.Minute)
		w.do(func() { w.kill(0) })
		w.run(2*time.Minute - 10*time.Second)
		w.wantSwitched()
		w.wantEvent("n0 PowerOffDelayed")
		w.await("the node is tainted", 20*time.Second, func() bool { return w.isTainted("n0") })
	})
}

// Each leader sees one failure, so that no workload's backoff applies.
func TestPowerOffsInAnHourAreLimitedAcrossLeaders(t *testing.T) {
	play(t, setup{file: rightEntries}, func(w *world) {
		for _, node := range []string{"n1", "n2", "n3"} {
			w.cut(node)
			w.awaitTaint(node)
			w.finish()
			w.do(func() { w.kill(0); w.calls = nil })
		}
		w.cut("n4")
		w.run(3 * time.Minute)
		w.wantSwitched()
		w.wantEvent("NoPowerFence", "maxOffsPerHour: 3")
		w.await("the first power-off is an hour old", 55*time.Minute, func() bool { return w.isTainted("n4") })
	})
}

func TestForecastCountsThePowerOffsThatAreAboutToBegin(t *testing.T) {
	play(t, setup{file: oneDevice + "maxOffsPerHour: 1\ndelay: 3m"}, func(w *world) {
		w.cut("n1")
		w.run(90 * time.Second)
		w.wantSwitched()
		w.wantMention(w.forecast("db-2").DeadNode, "maxOffsPerHour: 1")

		w.each(w.reconnect, "n1")
		w.run(time.Minute)
		if got := w.forecast("db-2").DeadNode; got.Result == status.Blocked {
			t.Errorf("once the node is back, the forecast is %+v", got)
		}
	})
}

func TestDeletingTheCountAllowsTheNextPowerOff(t *testing.T) {
	play(t, setup{file: rightEntries + "maxOffsPerHour: 1"}, func(w *world) {
		w.do(func() { w.devices["n1"] = failsOnce(actionOff, w.wiredTo("n1")) }) // a retry does not count
		w.cut("n1")
		w.awaitTaint("n1")
		w.finish()
		w.cut("n4")
		w.run(2 * time.Minute)
		w.wantSwitched("off n1", "off n1", "on n1")
		w.do(func() { fakeapi.Delete[v1.ConfigMap](w.api, namespace, "ha-sidecar-power-offs") })
		w.awaitTaint("n4")
	})
}

func TestFenceDoesNotWaitUntilItIsCounted(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.failRequests("create", "configmaps")
		w.cut("n0")
		w.awaitTaint("n0")
	})
}

// An agent may answer bad parameters with the exit code for off.
func TestCordonedNodeIsNotFreedByADeviceThatNeverReadItOn(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.do(func() { w.editNode("n0", cordon); w.devices["n0"] = readsOff; w.kill(time.Minute) })
		w.cut("n0")
		w.run(3 * time.Minute)
		w.wantEvent("n0 PowerDeviceRefused", "are not freed")
	})
}

func TestStatusAfterAFailoverDoesNotAdviseToPowerTheNewNodeOff(t *testing.T) {
	play(t, setup{nodes: 3}, func(w *world) {
		w.do(func() { w.machine("n0").bootTime = time.Hour })
		w.cut("n0")
		w.await("the pods run elsewhere", 3*time.Minute, w.allRun)
		o := w.forecast("db-0").DeadNode
		if o.Result != status.Blocked || !strings.Contains(o.Message, "died now") || strings.Contains(o.Message+o.Remedy, "confirm-off") {
			t.Errorf("forecast %+v", o)
		}
	})
}
