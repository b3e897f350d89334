package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestPodWithoutCapacityLeavesForAnAutoscaler(t *testing.T) {
	for name, s := range map[string]setup{"detach": {detachFence: true, noPower: true}, "power": {file: oneDevice + "powerOn: false"}} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.each(func(m *machine) { w.confineToZone(m); w.autoscale(m) }, "n1")
				w.run(time.Second)
				if got := w.forecast("db-1").DeadNode; got.Result != status.Delayed {
					t.Errorf("the forecast is %+v", got)
				}
				w.each(isolate, "n1")
				w.runWithoutPage(monitorGrace + scaleUpTakes + 30*time.Second)
			})
		})
	}
}

func TestPodWithoutCapacityStaysUntilKubernetesEvictsIt(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.each(func(m *machine) { w.confineToZone(m); isolate(m) }, "n1")
		w.run(defaultToleration)
		w.wantSwitched()
		w.await("the pod runs on the rebooted node", 3*time.Minute, w.allRun)
	})
}

func TestPodThatNoNewNodeCouldRunStays(t *testing.T) {
	tieVolume := func(key, value string) func(*world, *machine) {
		return func(w *world, m *machine) {
			w.setLabels(m, map[string]string{key: value})
			term := v1.NodeSelectorTerm{MatchExpressions: []v1.NodeSelectorRequirement{{Key: key, Operator: v1.NodeSelectorOpIn, Values: []string{value}}}}
			fakeapi.Edit(w.api, "", "db-1", func(pv *v1.PersistentVolume) {
				pv.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{term}}}
			})
		}
	}
	for name, tie := range map[string]func(*world, *machine){
		"it selects the host": func(w *world, m *machine) {
			host := map[string]string{v1.LabelHostname: "first.example.com"}
			w.setLabels(m, host)
			w.editWorkload("db-1", func(pod *v1.Pod) { pod.Spec.NodeSelector = host })
		},
		"its volume names the node":    tieVolume("topology.lvm.example.com/node", "n1"),
		"its volume names the machine": tieVolume("disks.example.com/machine", "5c1f"),
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.each(func(m *machine) { w.autoscale(m); tie(w, m); isolate(m) }, "n1")
				w.run(defaultToleration + 3*time.Minute)
				w.wantSwitched()
			})
		})
	}
}

func TestPodStaysIfItsOnlyDestinationIsSilent(t *testing.T) {
	play(t, setup{nodes: 9, detachFence: true, noPower: true, writesHang: true}, func(w *world) {
		w.each(func(m *machine) {
			w.keepWorkloads("db-1")
			w.confineToZone(m)
			w.setLabels(w.machine("n8"), m.labels)
		}, "n1")
		w.run(time.Minute)
		w.cut("n1")
		w.run(15 * time.Second)
		w.each(w.shutDown, "n8")
		w.run(100 * time.Second)
		w.each(w.reconnect, "n1")
		w.await("the pod runs once its node is back", time.Minute, w.allRun)
	})
}
