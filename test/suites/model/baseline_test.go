package model

import (
	"fmt"
	"testing"
	"time"
)

// These tests run no ha-sidecar. They check that the model's Kubernetes recovers what the real one does.

func TestKubernetesAloneAfterAGracefulShutdown(t *testing.T) {
	for reports, wantMoved := range map[lastReport]bool{reportsShutdown: false, reportsPods: false, reportsUnmounts: true} {
		t.Run(fmt.Sprint(reports), func(t *testing.T) {
			play(t, setup{nodes: 3, idle: true}, func(w *world) {
				w.each(func(m *machine) { w.shutDownGracefully(m, reports) }, "n1")
				if w.run(time.Minute); w.allRun() != wantMoved {
					t.Errorf("all pods run: %v, want %v", w.allRun(), wantMoved)
				}
				w.finish()
			})
		})
	}
}

func TestKubernetesAloneGivesOnlyNewPodsAFreshMount(t *testing.T) {
	play(t, setup{nodes: 12, idle: true}, func(w *world) {
		w.each(func(m *machine) { w.addShareUser("wiki-"+m.name, m.name, "share") }, "n1", "n11")
		w.await("all pods run", renewInterval, w.allRun)
		w.do(func() { w.restartNAS(); w.editPod(w.podOf("wiki-n1").Name, terminate) })
		w.await("only the new pod runs", renewInterval, func() bool { return w.runsWell("wiki-n1") && !w.runsWell("wiki-n11") })
	})
}

func TestKubernetesAloneReplacesReplicasInOrder(t *testing.T) {
	play(t, setup{idle: true, prepare: func(w *world) { w.addReplicas("db-set", "n1", "n2") }}, func(w *world) {
		w.cut("n1")
		w.run(time.Minute)
		w.each(w.drain, "n2")
		if w.run(time.Minute); w.pods["db-set-1"] != nil {
			t.Error("the second replica is replaced while the first is not Ready")
		}
		w.finish()
	})
}

func TestKubernetesAloneDetachesByForceOnlyOnceThePodIsGone(t *testing.T) {
	play(t, setup{idle: true, fullLifecycle: true, prepare: func(w *world) { w.addDiskUser("db-app", "n1") }}, func(w *world) {
		w.each(w.unplug, "n1")
		if w.run(15 * time.Minute); w.forcedDetaches > 0 {
			t.Error("the volume of a Terminating pod is detached")
		}
		w.each(w.removeNode, "n1")
		if w.run(maxWaitForUnmount); w.forcedDetaches > 0 {
			t.Error("a volume is detached within six minutes")
		}
		w.await("all pods run", orphanQuarantine+2*gcPeriod, w.allRun)
	})
}
