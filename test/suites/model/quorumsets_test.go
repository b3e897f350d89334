package model

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// An OrderedReady StatefulSet replaces no pod while a lower ordinal is not Ready. If that one needs the missing pods
// for its quorum, the set is down for good.

// probesSpeakWithin is how long at least half of a set waits for the probes of its other members.
const probesSpeakWithin = time.Minute

// withOnly has five nodes, and only the workloads that add adds.
func withOnly(fence string, add func(*world)) setup {
	s := withEachFence[fence]
	s.nodeMonitor, s.fixedPlacement = true, true
	s.prepare = func(w *world) {
		w.keepWorkloads()
		add(w)
	}
	return s
}

func TestMajorityOfASetOutlastsTwoMinutesWithoutItsNode(t *testing.T) {
	three := []string{"n0", "n1", "n1"}
	for name, tc := range map[string]struct {
		fence, fault string
		members      []string
		// worstProbe fails just after a move without a wait would begin, and before the set could make the successors.
		worstProbe time.Duration
		// With a tested power entry, ha-sidecar finds the machine off.
		tested bool
	}{
		"by the Lease":          {"both, by the Lease", "a pulled cord", three, 24 * time.Second, false},
		"a storage fence":       {"detach", "a pulled cord", three, 52 * time.Second, false},
		"the network fence":     {"network", "a pulled cord", three, 52 * time.Second, false},
		"the power fence":       {"power", "a shutdown", three, 54 * time.Second, false},
		"it is found off":       {"power", "a shutdown", three, 20 * time.Second, true},
		"one of two members":    {"both, by the Lease", "a pulled cord", []string{"n0", "n1"}, 24 * time.Second, false},
		"three of five members": {"detach", "a pulled cord", []string{"n0", "n1", "n2", "n1", "n1"}, 52 * time.Second, false},
	} {
		for _, probeFailsAfter := range []time.Duration{tc.worstProbe, defaultProbeFailsAfter, tc.worstProbe + 45*time.Second} {
			t.Run(fmt.Sprint(name, " ", probeFailsAfter), func(t *testing.T) {
				play(t, withOnly(tc.fence, func(w *world) { w.addPeers("db-peers", tc.members...) }), func(w *world) {
					w.do(func() { w.probeFailsAfter = probeFailsAfter })
					w.spreadRenewals()
					if tc.tested {
						w.testPower("n4", true)
					}
					w.await("all pods are Ready", time.Minute, w.allAreReady)

					w.each(func(m *machine) { w.renew(m); nodeFaults[tc.fault].begin(w, m) }, "n1")
					w.run(2 * time.Minute)
					w.each(func(m *machine) { nodeFaults[tc.fault].end(w, m) }, "n1")
					w.await("all pods are Ready again", 2*time.Minute, w.allAreReady)
				})
			})
		}
	}
}

func TestOnlyHalfOfAnOrderedSetWithoutItsFirstPodWaitsForTheProbes(t *testing.T) {
	for name, tc := range map[string]struct {
		members  []string
		parallel bool
		wait     time.Duration
	}{
		"two of three":          {members: []string{"n0", "n1", "n1"}, wait: probesSpeakWithin},
		"one of two":            {members: []string{"n0", "n1"}, wait: probesSpeakWithin},
		"one of three":          {members: []string{"n0", "n1", "n2"}},
		"the first ordinal too": {members: []string{"n1", "n1", "n2"}},
		"the set is Parallel":   {members: []string{"n0", "n1", "n1"}, parallel: true},
	} {
		for _, fence := range []string{"detach", "power"} {
			t.Run(name+", "+fence, func(t *testing.T) {
				add := func(w *world) {
					w.addReplicas("db-set", tc.members...)
					if tc.parallel {
						fakeapi.Edit(w.api, namespace, "db-set", func(set *appsv1.StatefulSet) { set.Spec.PodManagementPolicy = appsv1.ParallelPodManagement })
					}
				}

				play(t, withOnly(fence, add), func(w *world) {
					w.spreadRenewals()
					w.each(func(m *machine) { w.renew(m); isolate(m) }, "n1")
					w.run(monitorGrace + tc.wait - 5*time.Second)
					w.wantNothingStopped()
					w.await("all pods run", 30*time.Second, w.allRun)
				})
			})
		}
	}
}

// peersWithNeighbour has the second of two peers on n1, beside a pod that could move.
func peersWithNeighbour(fence, neighbour string) setup {
	return withOnly(fence, func(w *world) {
		w.addPeers("db-peers", "n0", "n1")
		w.addWorkload(neighbour, "n1", driverOf(neighbour))
	})
}

func TestFenceForANeighbourTakesNoPodAlongThatStaysForItsLowerOrdinal(t *testing.T) {
	for name, tc := range map[string]struct {
		fence, fault, neighbour string
		probeFailsAfter         time.Duration
	}{
		"the power fence":               {"power", "a shutdown", "db-neighbour", defaultProbeFailsAfter},
		"the probe is slow":             {"power", "a shutdown", "db-neighbour", 54 * time.Second},
		"no detach frees the neighbour": {"both, by the Lease", "a shutdown", "files-neighbour", 3 * time.Second},
		"a detach frees the neighbour":  {"both, by the Lease", "a shutdown", "db-neighbour", defaultProbeFailsAfter},
		"the network fence":             {"network", "a pulled cord", "db-neighbour", defaultProbeFailsAfter},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, peersWithNeighbour(tc.fence, tc.neighbour), func(w *world) {
				w.do(func() { w.probeFailsAfter = tc.probeFailsAfter })
				w.spreadRenewals()

				w.each(func(m *machine) { nodeFaults[tc.fault].begin(w, m) }, "n1")
				w.run(4 * time.Minute)

				// This fence would take the member's volume too. Had the machine only seemed dead, that pod would be lost.
				if tc.fence == "network" {
					w.await("the neighbour has stayed", 0, func() bool { return w.podOf(tc.neighbour).Spec.NodeName == "n1" })
				}

				w.each(func(m *machine) { nodeFaults[tc.fault].end(w, m) }, "n1")
				w.await("all pods are Ready again", 2*time.Minute, w.allAreReady)
			})
		})
	}
}

func TestPodThatStaysForItsLowerOrdinalVetoesAFenceOfItsNodeUntilItIsEvicted(t *testing.T) {
	for _, fence := range []string{"power", "network"} {
		t.Run(fence, func(t *testing.T) {
			play(t, peersWithNeighbour(fence, "db-neighbour"), func(w *world) {
				w.spreadRenewals()
				w.do(func() {
					w.peerSets = nil // Otherwise the quorum would make the pod Ready again.
					w.giveOwnFault("db-peers-0", failsReadiness)
				})

				w.each(func(m *machine) { w.renew(m); isolate(m) }, "n1")
				w.run(monitorGrace + defaultToleration - 5*time.Second)
				w.wantNothingStopped()
				w.await("the neighbour runs elsewhere", time.Minute, func() bool { return w.runsWell("db-neighbour") })
			})
		})
	}
}

func TestPodThatStaysForItsLowerOrdinalDelaysNoDetachOfANeighbour(t *testing.T) {
	play(t, peersWithNeighbour("detach", "db-neighbour"), func(w *world) {
		w.spreadRenewals()
		w.each(w.unplug, "n1")
		w.await("the neighbour runs elsewhere", time.Minute, func() bool { return w.runsWell("db-neighbour") })
	})
}

func TestMemberWaitsAlsoIfAnotherPodSharesItsClaim(t *testing.T) {
	play(t, withOnly("detach", func(w *world) { w.addPeers("db-peers", "n0", "n1", "n1") }), func(w *world) {
		w.spreadRenewals()
		w.do(func() {
			for _, member := range []string{"db-peers-1", "db-peers-2"} {
				exporter := newPodWithClaim(member+"-exporter", "n1", "ReplicaSet", claimTemplate+"-"+member)
				setRunning(exporter, true)
				w.api.Add(exporter)
				w.readChanges()
				w.machine("n1").runs[exporter.Name] = w.pods[exporter.Name].UID
			}
		})
		w.run(time.Minute)

		w.each(w.unplug, "n1")
		w.run(2 * time.Minute)
		w.each(w.powerOn, "n1")
		w.await("the set is Ready again", 2*time.Minute, func() bool { return w.isReady("db-peers-0") && w.isReady("db-peers-2") })
	})
}

func TestMajorityOfASetThatStillRunsOutlastsThreeMinutesWithoutItsKubelet(t *testing.T) {
	for name, tc := range map[string]struct {
		members         []string
		probeFailsAfter time.Duration
	}{
		"two of three, and a quick probe": {[]string{"n0", "n1", "n1"}, 3 * time.Second},
		"one of two, and a quick probe":   {[]string{"n0", "n1"}, 3 * time.Second},
		"three of four":                   {[]string{"n0", "n1", "n1", "n1"}, defaultProbeFailsAfter},
		"three of five":                   {[]string{"n0", "n1", "n1", "n1", "n2"}, defaultProbeFailsAfter},
	} {
		for _, fence := range []string{"detach", "power"} {
			t.Run(name+", "+fence, func(t *testing.T) {
				play(t, withOnly(fence, func(w *world) { w.addPeers("db-peers", tc.members...) }), func(w *world) {
					w.do(func() { w.probeFailsAfter = tc.probeFailsAfter })
					w.spreadRenewals()
					w.run(time.Minute)

					w.each(stopKubelet, "n1")
					w.run(3 * time.Minute)
					w.each(w.reconnect, "n1")
					w.await("all pods are Ready again", 2*time.Minute, w.allAreReady)
					w.wantNothingStopped()
				})
			})
		}
	}
}

// failFencesOfARunningNode has the pods of n1 run without their kubelet, and lets the fence of a neighbour fail.
func failFencesOfARunningNode(t *testing.T, members []string, scenario func(w *world)) {
	t.Helper()
	add := func(w *world) {
		w.addPeers("db-peers", members...)
		w.addWorkload("db-neighbour", "n1", blockDriver)
	}

	play(t, withOnly("detach", add), func(w *world) {
		w.spreadRenewals()
		w.run(time.Minute)
		w.do(func() { w.attacher.fails = true })
		w.each(hangKubelet, "n1")
		w.run(150 * time.Second)
		scenario(w)
	})
}

func TestMajorityOfASetAwaitsTheSlowFenceOfANeighbour(t *testing.T) {
	for name, members := range map[string][]string{
		"one of two":    {"n0", "n1"},
		"two of three":  {"n0", "n1", "n1"},
		"three of five": {"n0", "n1", "n1", "n1", "n2"},
	} {
		t.Run(name+", and the machine stops meanwhile", func(t *testing.T) {
			failFencesOfARunningNode(t, members, func(w *world) {
				w.each(w.unplug, "n1")
				w.run(45 * time.Second)
				w.do(func() { w.attacher = attacher{} })
				w.run(30 * time.Second)
				w.each(w.powerOn, "n1")
				w.await("all pods are Ready again", 2*time.Minute, w.allAreReady)
			})
		})

		t.Run(name+", and moves once that has ended", func(t *testing.T) {
			failFencesOfARunningNode(t, members, func(w *world) {
				w.wantMention(w.outageOf("db-peers-1"), "the fence of volume db-neighbour")
				w.do(func() { w.attacher = attacher{} })
				w.await("the member runs elsewhere", time.Minute, func() bool { return w.isReadyOutside("db-peers-1", "n1") })
			})
		})
	}
}

func TestMinorityOfASetDoesNotAwaitTheSlowFenceOfANeighbour(t *testing.T) {
	failFencesOfARunningNode(t, []string{"n0", "n1", "n2"}, func(w *world) {
		w.do(func() {
			if w.attachments["db-peers-1"].DeletionTimestamp == nil {
				t.Error("the member's fence has not begun")
			}
		})
	})
}

func TestHalfOfASetDoesNotAwaitTheFinalizerOfANeighbour(t *testing.T) {
	add := func(w *world) {
		w.addReplicas("db-set", "n0", "n1")
		w.inNamespace("tenant", func() { w.addWorkload("db-neighbour", "n1", blockDriver) })
	}

	bySidecar := withOnly("network", add)
	bySidecar.storageFence = classfence.Detach

	for name, s := range map[string]setup{"detach": withOnly("detach", add), "both": withOnly("both, by the Lease", add), "sidecar": bySidecar} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.spreadRenewals()
				w.do(func() { w.setFinalizers("db-neighbour", usersFinalizer) })
				w.each(isolate, "n1")
				w.await("the member runs elsewhere", 150*time.Second, func() bool { return w.isReadyOutside("db-set-1", "n1") })
				w.wantSwitched()
			})
		})
	}
}

func (w *world) isReadyOutside(workload, node string) bool {
	pod := w.podOf(workload)
	return pod != nil && pod.Spec.NodeName != node && w.isReady(workload)
}
