package model

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// onNAS is a cluster without any CSI driver or fence, whose only workloads are those that add adds.
func onNAS(nodes int, add func(*world)) setup {
	return setup{nodes: nodes, nfs: onlyNFS, nodeMonitor: true, defaultLimit: true, fullLifecycle: true, noPower: true, prepare: func(w *world) {
		w.keepWorkloads()
		add(w)
	}}
}

// notesOn returns the workloads of a NAS with one Deployment on a ReadWriteOnce claim.
func notesOn(node string) func(*world) {
	return func(w *world) { w.addFileUser("notes", node) }
}

// onEachNode adds a StatefulSet, a Deployment with a claim of its own, and one that shares a claim, to each node.
func onEachNode(w *world) {
	for _, m := range w.machines {
		w.addWorkload("files-"+m.name, m.name, filesDriver)
		w.addFileUser("notes-"+m.name, m.name)
		w.addShareUser("wiki-"+m.name, m.name, "share")
	}
}

// awaitHealing makes all mounts stale, and returns how long it takes until all pods work again.
func (w *world) awaitHealing(within time.Duration) time.Duration {
	w.t.Helper()
	w.spreadRenewals()
	w.do(w.loseHandles)

	began := time.Now()
	w.await("all pods have a new mount", within, w.allRun)
	return time.Since(began)
}

func TestStaleMountIsHealed(t *testing.T) {
	const stopTakes = 30 * time.Second
	workloads := map[string]func(*world){
		"a StatefulSet": func(w *world) { w.addWorkload("files-1", "n0", filesDriver) },
		"a Deployment with a ReadWriteOnce claim": notesOn("n0"),
	}

	for name, add := range workloads {
		for _, nodes := range []int{1, 3} {
			for _, use := range []nfsUse{onlyNFS, ""} {
				t.Run(fmt.Sprintf("%s/%d nodes/nfs %q", name, nodes, use), func(t *testing.T) {
					s := onNAS(nodes, add)
					s.nfs = use
					play(t, s, func(w *world) {
						w.do(func() { w.stopTakes = stopTakes })
						t.Log(w.awaitHealing(45*time.Second + stopTakes))

						w.run(time.Minute)
						if w.evictions != 1 || len(w.listedOutages()) > 0 {
							t.Errorf("%d evictions, and status lists %s", w.evictions, describeOutages(w.listedOutages()...))
						}
					})
				})
			}
		}
	}
}

func TestPodThatWasStoppedByItsDeadlineIsRemoved(t *testing.T) {
	play(t, onNAS(3, notesOn("n0")), func(w *world) {
		w.awaitHealing(time.Minute)
		w.await("the old pod is gone", time.Minute, func() bool { return w.pods["notes-first"] == nil })
	})
}

func TestNASThatLosesItsHandlesHasAllPodsBackWithinTwoMinutes(t *testing.T) {
	for _, nodes := range []int{2, 3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			play(t, onNAS(nodes, onEachNode), func(w *world) {
				w.do(func() { w.stopTakes = 3 * time.Second })
				took := w.awaitHealing(20 * time.Minute)
				t.Logf("%v and %d evictions", took, w.evictions)

				// The successor of a replica can land beside another one's stale mount, and then leaves with that.
				ofOwnClaim := slices.DeleteFunc(slices.Clone(w.stoppedPods), func(pod string) bool { return strings.HasPrefix(pod, "wiki-") })
				if took > 2*time.Minute || len(ofOwnClaim) > 0 {
					t.Errorf("%d pods take %v, and these were stopped while they worked: %v", 3*nodes, took, w.stoppedPods)
				}
			})
		})
	}
}

func TestNASThatKeepsItsHandlesCostsNoRestart(t *testing.T) {
	for _, away := range []time.Duration{40 * time.Second, 3 * time.Minute, 6 * time.Minute} {
		t.Run(away.String(), func(t *testing.T) {
			play(t, onNAS(3, onEachNode), func(w *world) {
				w.spreadRenewals()
				w.do(func() { w.setStorage(storageStalls) })
				w.run(away)
				w.do(func() { w.setStorage(storageWorks) })
				w.run(5 * time.Minute)

				if w.evictions > 0 {
					t.Errorf("%d evictions", w.evictions)
				}
			})
		})
	}
}

func TestPodThatHangsOnAReadWriteOnceShareGetsNoSuccessor(t *testing.T) {
	play(t, onNAS(3, notesOn("n0")), func(w *world) {
		w.spreadRenewals()
		w.do(func() {
			w.machine("n0").losePaths()
			w.machine("n0").ioHangs = true
		})
		w.run(6 * time.Minute)

		o := w.outageOf("notes-first")
		if w.successors > 0 || !o.Pages || o.Command != "" || !strings.Contains(o.Remedy, "do not drain") {
			t.Errorf("%d successors, and status shows %s", w.successors, describeOutages(o))
		}

		w.do(func() { w.machine("n0").ioHangs = false })
		w.await("the successor runs", time.Minute, w.allRun)
	})
}

// denyEvictionOf adds a disruption budget, which the model's API server finds by the pod's name.
func (w *world) denyEvictionOf(pod string) {
	w.api.Add(&policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: pod}})
}

func TestBudgetKeepsAPodFromItsDeadlineAndTheCommandStartsNoSecondWriter(t *testing.T) {
	play(t, onNAS(3, notesOn("n0")), func(w *world) {
		w.spreadRenewals()
		w.do(func() {
			w.stopTakes = 30 * time.Second
			w.denyEvictionOf("notes-first")
			w.loseHandles()
		})
		w.run(4 * time.Minute)

		o := w.outageOf("notes-first")
		if w.evictions > 0 || o.Reason != string(move.DisruptionBudget) || strings.Contains(o.Command, "delete") {
			t.Fatalf("%d evictions, and status shows %s", w.evictions, describeOutages(o))
		}

		w.do(func() { newPastingUser(w, map[string]int{}).paste(o.Command) })
		w.await("the successor runs", time.Minute, w.allRun)
	})
}

func TestOverriddenBudgetStartsNoSecondWriter(t *testing.T) {
	s := onNAS(3, notesOn("n0"))
	s.flags = []string{"--override-pdb"}
	play(t, s, func(w *world) {
		w.do(func() {
			w.stopTakes = 30 * time.Second
			w.denyEvictionOf("notes-first")
		})
		w.awaitHealing(4 * time.Minute)
	})
}

func TestStaleInlineVolumePagesWithACommandAndMovesNoNamesake(t *testing.T) {
	play(t, onNAS(3, func(w *world) {
		w.addWorkload("media", "n0", filesDriver)
		w.addInlineUser("player", "n0", "media")
	}), func(w *world) {
		w.spreadRenewals()
		w.do(func() { w.machine("n0").stale.Insert(w.podOf("player").UID) })
		w.run(2 * time.Minute)

		listed := w.listedOutages()
		if len(listed) != 1 || !listed[0].Pages || listed[0].Reason != string(move.InlineVolumeFails) || w.evictions > 0 {
			t.Fatalf("%d evictions, and status shows %s", w.evictions, describeOutages(listed...))
		}

		w.do(func() { newPastingUser(w, map[string]int{}).paste(listed[0].Command) })
		w.await("the successor runs", time.Minute, w.allRun)

		w.run(30 * time.Second)
		if listed := w.listedOutages(); len(listed) > 0 {
			t.Errorf("status still shows %s", describeOutages(listed...))
		}
	})
}

func TestStalePersistentVolumeListsNoInlineNamesake(t *testing.T) {
	s := onNAS(3, func(w *world) {
		w.addWorkload("media", "n0", filesDriver)
		w.addInlineUser("player", "n0", "media")
	})
	s.mode = "observe"
	play(t, s, func(w *world) {
		w.do(func() { w.machine("n0").stale.Insert(w.podOf("media").UID) })
		w.run(time.Minute)

		if listed := w.listedOutages(); len(listed) != 1 || listed[0].Name != "media" {
			t.Errorf("status shows %s", describeOutages(listed...))
		}
	})
}

func TestStalePodThatHasOptedOutStays(t *testing.T) {
	play(t, onNAS(3, notesOn("n0")), func(w *world) {
		w.do(func() {
			fakeapi.Edit(w.api, namespace, "notes", func(claim *v1.PersistentVolumeClaim) {
				claim.Annotations = map[string]string{volume.ScopeKey: "disabled"}
			})
			w.loseHandles()
		})
		w.run(3 * time.Minute)

		if w.evictions > 0 {
			t.Error("the pod was stopped")
		}
	})
}

func TestPowerFenceFreesAnNFSVolumeWithoutAnyDriver(t *testing.T) {
	s := onNAS(3, onEachNode)
	s.noPower = false
	play(t, s, func(w *world) {
		w.testPower("n2", true)
		w.spreadRenewals()
		if pods := w.status().Pods; len(pods) < 9 || slices.ContainsFunc(pods, func(p status.Pod) bool { return !p.LostPath.Protected() || !p.DeadNode.Protected() }) {
			t.Errorf("the forecast is %+v", pods)
		}

		w.do(func() { hangKubelet(w.machine("n0")) })
		w.await("all pods run", 3*time.Minute, func() bool { return w.successors >= 3 && w.allRun() })
		w.wantSwitchedOff("n0")
	})
}

func (w *world) wantSwitchedOff(nodes ...string) {
	w.t.Helper()
	for _, m := range w.machines {
		if isOff := w.count("off "+m.name) > 0; isOff != slices.Contains(nodes, m.name) {
			w.t.Errorf("the calls are %v", w.calls)
		}
	}
}

func TestLimitCountsNodesWithoutAnyDriver(t *testing.T) {
	s := onNAS(5, onEachNode)
	s.noPower = false
	play(t, s, func(w *world) {
		w.testPower("n4", true)
		w.spreadRenewals()
		w.cut("n0", "n1")
		w.run(2 * time.Minute)

		breaker := w.status().Instance.Breaker
		if breaker.Nodes != 5 || breaker.State != status.BreakerOpen || !slices.Contains(breaker.Drivers, kube.NFSDriver) {
			t.Errorf("the breaker is %+v", breaker)
		}
		w.wantSwitchedOff()
	})
}

func TestServerThatIsDownDelaysNoPodOfAnother(t *testing.T) {
	play(t, onNAS(3, func(w *world) {
		onEachNode(w)
		w.addWorkload("backup", "n0", filesDriver)
		fakeapi.Edit(w.api, "", "backup", func(pv *v1.PersistentVolume) { pv.Spec.NFS.Server = "other.example.com" })
	}), func(w *world) {
		w.spreadRenewals()
		w.do(func() {
			w.storageOutage = func(_ *machine, workload string) storageState {
				if workload == "backup" {
					return storageWorks
				}
				return storageFails
			}
			w.machine("n0").stale.Insert(w.podOf("backup").UID)
		})

		w.run(time.Second)
		w.await("the pod of the other server has a new mount", 45*time.Second, func() bool { return w.runsWell("backup") })
	})
}

func TestPodWhoseLocalVolumeDoesNotMountPages(t *testing.T) {
	play(t, onNAS(3, func(w *world) {
		w.badVolumes["files-1"] = mountsNowhere
		w.addWorkload("files-1", "n0", filesDriver)
		fakeapi.Edit(w.api, "", "files-1", func(pv *v1.PersistentVolume) {
			pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: "/missing"}}
		})
	}), func(w *world) {
		w.run(6 * time.Minute)

		if o := w.outageOf("files-1"); !o.Pages || !strings.Contains(o.Remedy, "events") {
			t.Errorf("status shows %s", describeOutages(o))
		}
	})
}

func TestNoRemedyDrainsTheNodeOfAPodThatHangsOnAReadWriteOnceShare(t *testing.T) {
	play(t, onNAS(3, func(w *world) {
		w.addFileUser("notes", "n0")
		w.addWorkload("files-1", "n0", filesDriver)
	}), func(w *world) {
		w.spreadRenewals()
		w.do(func() {
			w.machine("n0").losePaths()
			w.machine("n0").ioHangs = true
		})
		w.run(6 * time.Minute)

		listed := w.listedOutages()
		for _, o := range listed {
			if !strings.Contains(o.Remedy, "do not drain") || strings.Contains(o.Remedy, "drain and") || strings.Contains(o.Remedy, "fence test") {
				t.Errorf("status shows %s", describeOutages(o))
			}
		}
		if len(listed) != 2 {
			t.Errorf("status shows %s", describeOutages(listed...))
		}

		for _, harmful := range []string{"drain and", "drain the", "or stop the pod"} {
			if events := w.eventsWith(harmful); len(events) > 0 {
				t.Errorf("an event says %s", events[0])
			}
		}
	})
}

func TestReplicaIsNotProtectedWithoutTheRightToStopIt(t *testing.T) {
	for _, lacksRight := range []bool{false, true} {
		t.Run(fmt.Sprint(lacksRight), func(t *testing.T) {
			s := onNAS(3, notesOn("n0"))
			s.mayNotPatchPods = lacksRight
			play(t, s, func(w *world) {
				w.run(2 * time.Minute)

				if o := w.forecast("notes-first").LostPath; o.Protected() == lacksRight {
					t.Errorf("lacks the right: %t; the forecast is %+v", lacksRight, o)
				}
			})
		})
	}
}
