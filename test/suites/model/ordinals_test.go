package model

import (
	"testing"
	"time"
)

func TestPeersStayWhileTheirLowerOrdinalLacksItsQuorum(t *testing.T) {
	for name, tc := range map[string]struct {
		fence string
		fault fault
	}{
		"pulled cords, and a storage fence": {"detach", nodeFaults["a pulled cord"]},
		"shutdowns, and the power fence":    {"power", nodeFaults["a shutdown"]},
		"shutdowns, and both fences":        {"both, by the Lease", nodeFaults["a shutdown"]},
	} {
		t.Run(name, func(t *testing.T) {
			s := withEachFence[tc.fence]
			s.nodes = 12
			s.nodeMonitor = true
			s.prepare = func(w *world) {
				w.keepWorkloads("db-0")
				w.addPeers("db-peers", "n1", "n2", "n3")
			}

			play(t, s, func(w *world) {
				w.run(time.Minute)
				w.each(func(m *machine) { tc.fault.begin(w, m) }, "n2", "n3")
				w.run(3 * time.Minute)
				w.wantMention(w.outageOf("db-peers-1"), "db-peers-0 is Ready", "Pages:true")

				w.each(func(m *machine) { tc.fault.end(w, m) }, "n2", "n3")
				w.await("all pods are Ready", 2*time.Minute, w.allAreReady)
			})
		})
	}
}

func TestNewLeaderStillKeepsAPodForItsLowerOrdinal(t *testing.T) {
	for _, fence := range []string{"detach", "power", "both, by the Lease"} {
		t.Run(fence, func(t *testing.T) {
			play(t, threeEmptyNodes(fence), func(w *world) {
				w.do(func() { w.addPeers("db-peers", "n0", "n1") })
				w.run(time.Minute)
				w.each(w.shutDown, "n1")
				w.run(200 * time.Second)

				w.do(func() { w.kill(15 * time.Second) })
				w.run(90 * time.Second) // Kubernetes itself evicts the pod a minute later

				w.each(w.powerOn, "n1")
				w.await("both pods are Ready", 2*time.Minute, w.allAreReady)
			})
		})
	}
}

func TestPodMovesAsSoonAsItsLowerOrdinalIsReady(t *testing.T) {
	s := withEachFence["detach"]
	s.prepare = func(w *world) { w.addReplicas("db-set", "n1", "n2") }

	play(t, s, func(w *world) {
		w.do(func() {
			w.slowMounts["db-set-0"] = slowMount{stage: 100 * time.Second}
			w.terminatePodOf("db-set-0")
		})
		w.each(isolate, "n2")
		w.run(monitorGrace + 20*time.Second)
		w.await("the pod has stayed", 0, func() bool { return w.pods["db-set-1"] != nil })

		w.await("the lower ordinal is Ready", time.Minute, func() bool { return w.isReady("db-set-0") })
		w.await("all pods run", 8*time.Second, w.allRun)
	})
}

func TestLowerOrdinalWithAFaultOfItsOwnDelaysNoOtherFailover(t *testing.T) {
	play(t, threeEmptyNodes("power"), func(w *world) {
		w.do(func() {
			w.addReplicas("db-set", "n0", "n1")
			w.addWorkload("db-other", "n2", blockDriver)
			w.giveOwnFault("db-set-0", failsReadiness)
		})
		w.run(10 * time.Minute)
		w.each(breakMount, "n1")
		w.run(12 * time.Minute)

		w.each(isolate, "n2")
		w.await("the other pod runs", 70*time.Second, func() bool { return w.runsWell("db-other") })
	})
}
