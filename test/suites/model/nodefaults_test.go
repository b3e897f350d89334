package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
)

// These tests check the faults of sim_runtime_test.go, and Kubernetes' second writer. No ha-sidecar runs in them.

func TestReadyNodeStartsNoPodUntilItIsCured(t *testing.T) {
	for name, fault := range map[string]func(*machine){"cgroups": failCgroups, "sandboxes": failSandboxes, "a stall": stallKubelet} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{idle: true}, func(w *world) {
				w.do(func() { w.restartOnSameNode("db-1") })
				w.each(fault, "n1")
				w.run(10 * time.Minute)
				w.await("the pod waits on a Ready node", 0, func() bool { return w.pods["db-1"].Status.Phase == v1.PodPending && w.allReport() })

				w.each(func(m *machine) { m.ailments = ailments{} }, "n1")
				w.await("the pod is Ready", renewInterval, w.allAreReady)
			})
		})
	}
}

func TestNodeWithAHungRuntimeFlaps(t *testing.T) {
	play(t, setup{idle: true}, func(w *world) {
		w.each(hangRuntime, "n1")
		for range 2 {
			w.run(relistThreshold - renewInterval)
			w.await("only the pod is not Ready", 0, func() bool { return w.allReport() && !saysReady(w.pods["db-1"]) && !w.allRun() })
			w.await("the node is not Ready", 2*renewInterval, func() bool { return !w.allReport() })
			w.await("the node is Ready", hungRelistTakes-relistThreshold+renewInterval, w.allReport)
		}

		w.each(func(m *machine) { m.ailments = ailments{} }, "n1")
		w.await("the pod is Ready", renewInterval, w.allAreReady)
	})
}

func TestKubernetesAloneStartsASecondWriterOnAShare(t *testing.T) {
	play(t, setup{idle: true, prepare: func(w *world) { w.addFileUser("notes", "n1") }}, func(w *world) {
		w.each(stopKubelet, "n1")
		w.run(defaultToleration)
		w.await("two pods write", monitorGrace+renewInterval, func() bool { return len(w.writersOf("notes")) == 2 })
		w.await("the workload counts as down", 0, func() bool { return !w.runsWell("notes") })
	})
}
