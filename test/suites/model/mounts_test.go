package model

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const loginFails = "rpc error: code = Internal desc = the iSCSI login has failed"

// setMountTimeout annotates the StorageClasses of both drivers.
func (w *world) setMountTimeout(value string) {
	w.annotateClasses("ha-sidecar.io/mount-timeout", value)
}

// playWithMountTimeout is play in a cluster whose pods are evicted once a mount has failed for a minute.
func playWithMountTimeout(t *testing.T, s setup, scenario func(w *world)) {
	t.Helper()
	play(t, s, func(w *world) {
		w.do(func() { w.setMountTimeout("1m") })
		scenario(w)
	})
}

// failMountsOf makes new mounts fail for the workloads whose names contain "new", on some nodes or else on all.
func (w *world) failMountsOf(cause string, nodes ...string) {
	w.mountError = func(m *machine, workload string) string {
		onNode := len(nodes) == 0 || slices.Contains(nodes, m.name)
		if onNode && strings.Contains(workload, "new") {
			return cause
		}
		return ""
	}
}

func (w *world) countHeld() (held int) {
	for _, node := range w.nodes {
		if slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return hold.IsKey(t.Key) }) {
			held++
		}
	}
	return held
}

// wantOnlyEvictions requires that no pod that worked was stopped, and that no hold is left.
func (w *world) wantOnlyEvictions(want int) {
	w.t.Helper()
	w.wantSwitched()
	w.do(func() {
		if w.evictions != want || w.storage.fences+w.forced.Len()+len(w.stoppedPods)+w.countHeld()+len(w.eventsWith("ForceDetached")) > 0 {
			w.t.Errorf("%d evictions, want %d; %d fences, %d forced deletions, %d holds, stopped: %v", w.evictions, want, w.storage.fences, w.forced.Len(), w.countHeld(), w.stoppedPods)
		}
	})
}

func TestPodThatCannotMountStaysWithoutATimeoutAndPages(t *testing.T) {
	play(t, withEachFence["detach"], func(w *world) {
		w.do(func() {
			w.setMountTimeout("off")
			w.failMountsOf(loginFails, "n4")
			w.addWorkload("db-new", "n4", blockDriver)
		})

		w.awaitPage(pagesWithin)
		w.wantMention(w.status().Instance.Outages, "MountFails", "iSCSI login", "kubectl cordon n4 && kubectl delete pod -n ns db-new")

		w.run(15 * time.Minute)
		w.wantOnlyEvictions(0)
	})
}

func TestPodThatHasNeverStartedLeavesAfterFiveMinutesByDefault(t *testing.T) {
	for name, c := range map[string]struct {
		setup
		add func(*world)
	}{
		"a StatefulSet on a disk": {withEachFence["detach"], func(w *world) { w.addWorkload("db-new", "n4", blockDriver) }},
		"a Deployment on nfs":     {onNAS(5, onEachNode), func(w *world) { w.addFileUser("notes-new", "n4") }},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, c.setup, func(w *world) {
				w.do(func() {
					w.failMountsOf(loginFails, "n4")
					c.add(w)
				})
				w.run(5 * time.Minute)
				w.wantOnlyEvictions(0)

				w.await("the pod runs elsewhere", 4*time.Minute, w.allRun)
				w.run(2 * time.Minute)
				w.wantOnlyEvictions(1)
			})
		})
	}
}

func TestPodThatRanBeforeARebootStaysByDefault(t *testing.T) {
	play(t, withEachFence["detach"], func(w *world) {
		w.do(func() { w.addWorkload("db-new", "n4", blockDriver) })
		w.await("all pods run", time.Minute, w.allRun)

		w.each(func(m *machine) {
			w.failMountsOf(loginFails, m.name)
			w.reboot(m)
		}, "n4")
		w.run(15 * time.Minute)
		w.wantOnlyEvictions(0)
	})
}

func TestPodThatCannotMountRunsElsewhere(t *testing.T) {
	for fence, s := range withEachFence {
		t.Run(fence, func(t *testing.T) {
			s.fixedPlacement = true // the scheduler prefers n4
			playWithMountTimeout(t, s, func(w *world) {
				w.do(func() { w.failMountsOf(loginFails, "n4"); w.addWorkload("db-new", "n4", blockDriver) })
				w.run(time.Minute)
				w.wantNothingStopped()
				w.await("the pod runs elsewhere", 2*time.Minute, w.allRun)
				w.run(2 * time.Minute)
				w.wantOnlyEvictions(1)
				if left := fakeapi.Get[v1.PersistentVolume](w.api, "", "db-new").Annotations[volume.AnnotationMountFailedOn]; left != "" {
					t.Errorf("the volume still lists %s", left)
				}
			})
		})
	}
}

func TestPodThatCannotAttachIsTreatedLikeOneThatCannotMount(t *testing.T) {
	s := withEachFence["detach"]
	s.fixedPlacement = true // the scheduler prefers n4
	addPod := func(w *world) {
		w.attacher.refusesNode = "n4"
		w.addWorkload("db-new", "n4", blockDriver)
	}

	t.Run("without a timeout it stays, and pages", func(t *testing.T) {
		play(t, s, func(w *world) {
			w.do(func() {
				w.setMountTimeout("off")
				addPod(w)
			})
			w.awaitPage(pagesWithin)
			w.wantMention(w.outageOf("db-new"), "MountFails", "trying to attach", "the array is busy", "kubectl cordon n4 && kubectl delete pod -n ns db-new")

			w.run(15 * time.Minute)
			w.wantOnlyEvictions(0)
		})
	})

	t.Run("with a timeout it moves", func(t *testing.T) {
		playWithMountTimeout(t, s, func(w *world) {
			w.do(func() { addPod(w) })
			w.run(time.Minute)
			w.await("the pod runs elsewhere", 2*time.Minute, w.allRun)
			w.run(2 * time.Minute)
			w.wantOnlyEvictions(1)
		})
	})

	t.Run("it stays while the events only repeat an old answer of the driver", func(t *testing.T) {
		playWithMountTimeout(t, s, func(w *world) {
			w.do(func() { addPod(w) })
			w.run(20 * time.Second)
			w.do(func() {
				w.attacher.refusesNode = ""
				w.attacher.pausesUntil = time.Now().Add(5 * time.Minute)
			})
			w.await("the pod runs", 6*time.Minute, w.allRun)
			w.wantOnlyEvictions(0)
		})
	})

	t.Run("it tries one other node if no node can attach", func(t *testing.T) {
		playWithMountTimeout(t, s, func(w *world) {
			w.do(func() {
				w.attacher.publishFails = true
				addPod(w)
			})
			w.run(20 * time.Minute)
			w.wantMention(w.outageOf("db-new"), "MountNotMoved", "the array is busy")
			w.wantOnlyEvictions(1)
		})
	})
}

func TestAllPodsLeaveANodeThatMountsNothing(t *testing.T) {
	playWithMountTimeout(t, setup{defaultLimit: true, fixedPlacement: true}, func(w *world) {
		w.do(func() { w.failMountsOf(loginFails, "n4"); w.addShareUser("wiki-new", "n4", "share") })
		for i := range 20 {
			w.do(func() { w.addWorkload(fmt.Sprint("db-new-", i), "n4", blockDriver) })
			w.run(time.Second)
		}
		w.await("the pods run elsewhere", 160*time.Second, w.allRun)
		w.run(2 * time.Minute)
		w.wantOnlyEvictions(21)
	})
}

func TestPodThatCannotMountAfterARebootRunsElsewhere(t *testing.T) {
	playWithMountTimeout(t, setup{defaultLimit: true, fixedPlacement: true}, func(w *world) {
		w.do(func() { w.addWorkload("db-new", "n4", blockDriver) })
		w.await("the pod runs", time.Minute, w.allRun)
		w.each(func(m *machine) { w.failMountsOf(loginFails, m.name); w.reboot(m) }, "n4")
		w.await("the pod runs elsewhere", 3*time.Minute, w.allRun)
	})
}

func TestVolumeThatMountsNowhereIsTriedOnOneOtherNode(t *testing.T) {
	for _, leaderLasts := range []time.Duration{time.Hour, 140 * time.Second, 200 * time.Second} {
		t.Run(leaderLasts.String(), func(t *testing.T) {
			playWithMountTimeout(t, withEachFence["detach"], func(w *world) {
				w.do(func() { w.failMountsOf("wrong fs type, bad option"); w.addWorkload("db-new", "n1", blockDriver) })
				for end := time.Now().Add(6 * time.Minute); time.Now().Before(end); w.run(min(leaderLasts, 10*time.Minute)) {
					w.do(func() { w.kill(0) })
				}
				w.wantOnlyEvictions(1)
				w.wantEvent("db-new FailoverRefused", string(move.MountNotMoved), "bad option")
				w.wantMention(w.status().Instance.Moves, string(move.MountNotMoved))
			})
		})
	}
}

func TestFailedMountThatNoNodeWouldMendMovesNothing(t *testing.T) {
	for name, prepare := range map[string]func(*world){
		"a missing Secret": func(w *world) {
			w.failMountsOf(`fetching NodeStageSecretRef ns/chap failed: secrets "chap" not found`)
			w.addWorkload("db-new", "n1", blockDriver)
		},
		"a neighbour has the volume": func(w *world) { w.addShareUser("wiki", "n1", "share"); w.addShareUser("wiki-new", "n1", "share") },
		"the pod tolerates the hold": func(w *world) {
			w.addWorkload("db-new", "n1", blockDriver)
			w.editWorkload("db-new", func(pod *v1.Pod) { pod.Spec.Tolerations = toleratesNoSchedule })
		},
		"the node is paused": func(w *world) {
			w.addWorkload("db-new", "n1", blockDriver)
			w.annotate("n1", volume.AnnotationPaused, "repair")
		},
	} {
		t.Run(name, func(t *testing.T) {
			playWithMountTimeout(t, withEachFence["detach"], func(w *world) {
				w.do(func() { w.failMountsOf(loginFails); prepare(w) })
				w.run(4 * time.Minute)
				w.wantOnlyEvictions(0)
			})
		})
	}
}

func TestFailedMountLeadsToNoFenceAndNoLongHold(t *testing.T) {
	for name, linger := range map[string]func(*world, *machine){
		"its pod has a finalizer":   func(w *world, _ *machine) { w.setFinalizers("db-new", "example.com/keep") },
		"the driver is not through": func(_ *world, m *machine) { m.neverUnmounts = uniqueName("db-new") },
	} {
		t.Run(name, func(t *testing.T) {
			playWithMountTimeout(t, withEachFence["detach"], func(w *world) {
				w.each(func(m *machine) {
					w.failMountsOf(loginFails)
					w.addWorkload("db-new", m.name, blockDriver)
					linger(w, m)
				}, "n1")
				w.await("the pod is evicted", 3*time.Minute, func() bool { return w.evictions > 0 })
				w.await("the hold has ended", 75*time.Second, func() bool { return w.countHeld() == 0 })
				w.run(10 * time.Minute) // past the release timeout
				w.wantOnlyEvictions(1)
			})
		})
	}
}

func TestEachPodThatLandsOnABrokenNodeLeavesAsSoon(t *testing.T) {
	playWithMountTimeout(t, setup{defaultLimit: true, fixedPlacement: true}, func(w *world) {
		for i := range 7 {
			w.do(func() { w.failMountsOf(loginFails, "n4"); w.addWorkload(fmt.Sprint("db-new-", i), "n4", blockDriver) })
			w.await("the pod runs elsewhere", 3*time.Minute, w.allRun)
		}
	})
}

func TestPodThatTwoHoldsHaveNotMovedGetsNoThird(t *testing.T) {
	playWithMountTimeout(t, setup{defaultLimit: true, fixedPlacement: true}, func(w *world) {
		w.do(func() { w.addWorkload("db-new", "n4", blockDriver); w.addBudget("db-new") })
		w.await("the pod runs", time.Minute, w.allRun)
		w.each(func(m *machine) { w.failMountsOf(loginFails, m.name); w.reboot(m) }, "n4")
		w.run(10 * time.Minute)
		w.wantMention(w.status().Instance.Moves, string(move.MountNotMoved), "PodDisruptionBudget")
		if holds := w.eventsWith("n4 FailoverHold:"); len(holds) != 2 || w.countHeld() > 0 {
			t.Errorf("%d nodes are held, after the events %q", w.countHeld(), holds)
		}
	})
}

// addUnmountablePods spreads twenty pods that mount nowhere over all nodes.
func (w *world) addUnmountablePods() {
	w.failMountsOf("bad option")
	for i := range 20 {
		w.addWorkload(fmt.Sprint("db-new-", i), w.machines[i%len(w.machines)].name, blockDriver)
	}
}

func TestFailedMountsDelayNoOtherFailover(t *testing.T) {
	for name, tc := range map[string]struct {
		fail   func(*machine)
		within time.Duration
	}{"a dead node": {isolate, time.Minute}, "a lost path": {breakMount, 30 * time.Second}} {
		for _, after := range []time.Duration{40 * time.Second, 85 * time.Second, 110 * time.Second, 4 * time.Minute} {
			t.Run(fmt.Sprint(name, " after ", after), func(t *testing.T) {
				s := withEachFence["detach"]
				s.nodes = 3
				playWithMountTimeout(t, s, func(w *world) {
					w.do(w.addUnmountablePods)
					w.run(after)
					w.wantRescueAfter(tc.fail, "n1", 0, tc.within)
				})
			})
		}
	}
}

func TestFailedMountsOfOneNamespaceHoldEachNodeOnlyBriefly(t *testing.T) {
	playWithMountTimeout(t, withEachFence["detach"], func(w *world) {
		w.do(w.addUnmountablePods)
		held, most := 0, 0
		for range 15 * 60 {
			w.run(time.Second)
			w.do(func() { held, most = held+w.countHeld(), max(most, w.countHeld()) })
		}
		// Two holds overlap until the older one is released.
		if most > 2 || held > len(w.machines)*75 {
			t.Errorf("up to %d nodes were held, for %d s in all", most, held)
		}
		w.wantOnlyEvictions(20)
	})
}
