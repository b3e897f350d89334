package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// hangIO is a lost path under Ceph's kernel clients: I/O waits without an error, and its process cannot be killed.
func hangIO(m *machine, workloads ...string) {
	m.ioHangs = true
	m.broken.Insert(workloads...)
}

func (m *machine) cannotKill(workload string) bool { return m.ioHangs && m.broken.Has(workload) }

// playWithTwoVolumes has the network fence, a power fence, and the pods db-1 and db-10 on n1.
func playWithTwoVolumes(t *testing.T, scenario func(*world)) {
	t.Helper()
	s := withEachFence["network"]
	s.idle = false
	play(t, s, func(w *world) {
		w.do(func() { w.addWorkload("db-10", "n1", blockDriver) })
		w.await("all pods run", time.Minute, w.allRun)
		scenario(w)
		w.wantSwitched()
	})
}

func TestPodsThatCannotStopLeaveANodeThatHasLostAllItsVolumes(t *testing.T) {
	playWithTwoVolumes(t, func(w *world) {
		w.each(func(m *machine) { hangIO(m, "db-1", "db-10") }, "n1")
		w.run(170 * time.Second) // the stall timeout, and most of the eviction's deadline
		w.wantNoStorageFence()
		w.await("the pods run elsewhere", 30*time.Second, w.allRun)
		w.run(12 * time.Minute) // the world checks that the old writers stay cut off
		w.each(w.reboot, "n1")
		w.await("the fence is lifted", 12*time.Minute, w.isUnmarked)
	})
}

func TestNodeThatRespondsIsNotCutOffWhileThereIsSomethingToSpare(t *testing.T) {
	withNeighbour := func(key, value string) func(*world, *machine) {
		return func(w *world, m *machine) {
			w.editPod("db-10", func(pod *v1.Pod) { metav1.SetMetaDataAnnotation(&pod.ObjectMeta, key, value) })
			hangIO(m, "db-1", "db-10")
		}
	}
	for name, fail := range map[string]func(*world, *machine){
		"another volume works":            func(_ *world, m *machine) { hangIO(m, "db-1") },
		"another pod rides the stall out": withNeighbour(volume.AnnotationStallTimeout, "1h"),
		"another pod has opted out":       withNeighbour(volume.ScopeKey, "disabled"),
		"another pod has a budget":        func(w *world, m *machine) { w.addBudget("db-1"); hangIO(m, "db-1", "db-10") },
		"another pod fits no other node":  func(w *world, m *machine) { w.confineToZone(m); hangIO(m, "db-1", "db-10") },
		"the pods stop":                   func(_ *world, m *machine) { m.broken.Insert("db-1", "db-10") },
		"the storage itself is down": func(w *world, m *machine) {
			hangIO(m, "db-10")
			for _, each := range w.machines {
				hangIO(each, firstPodOf(each.name))
			}
		},
		"it is down for nodes with one volume": func(w *world, _ *machine) {
			for _, node := range []string{"n2", "n3", "n4"} {
				hangIO(w.machine(node), firstPodOf(node))
			}
		},
		"the path returns in time": func(w *world, m *machine) {
			hangIO(m, "db-1", "db-10")
			w.later(150500*time.Millisecond, func() { w.do(func() { m.ioHangs = false }) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			playWithTwoVolumes(t, func(w *world) {
				w.each(func(m *machine) { fail(w, m) }, "n1")
				w.run(11 * time.Minute)
				w.wantNoStorageFence()
				w.do(func() {
					if w.evictions == 0 || w.storage.blocked.Len() > 0 {
						w.t.Errorf("%d evictions, and %v is blocked", w.evictions, w.storage.blocked)
					}
				})
			})
		})
	}
}

func TestNodeIsCutOffOnceItsLastVolumeNeedsItNoMore(t *testing.T) {
	for name, next := range map[string]func(*world, *machine){
		"it fails too":  func(_ *world, m *machine) { hangIO(m, "db-10") },
		"it is drained": func(w *world, _ *machine) { w.editPod("db-10", terminate) },
	} {
		t.Run(name, func(t *testing.T) {
			playWithTwoVolumes(t, func(w *world) {
				w.each(func(m *machine) { hangIO(m, "db-1") }, "n1")
				w.run(10 * time.Minute)
				w.each(func(m *machine) { next(w, m) }, "n1")
				w.await("the pods run elsewhere", 4*time.Minute, w.allRun)
			})
		})
	}
}

func TestNodeIsNotCutOffWhileItUnmountsAHealthyVolume(t *testing.T) {
	playWithTwoVolumes(t, func(w *world) {
		w.each(func(m *machine) { hangIO(m, "db-1") }, "n1")
		w.run(4 * time.Minute)
		w.each(func(m *machine) { m.neverUnmounts = uniqueName("db-10"); w.keepWorkloads("db-1") }, "n1")
		w.run(2 * time.Minute)
		w.wantNoStorageFence()
	})
}

func TestPodThatArrivesDuringAStallDelaysNoFenceAndLeavesBehindIt(t *testing.T) {
	playWithTwoVolumes(t, func(w *world) {
		w.each(func(m *machine) {
			hangIO(m, "db-1", "db-10")
			w.setMountTimeout("1m")
			w.failMountsOf(loginFails, m.name)
			w.addWorkload("db-new", m.name, blockDriver)
			m.neverUnmounts = uniqueName("db-new")
		}, "n1")
		w.await("the old pods run elsewhere", 200*time.Second, func() bool { return w.runsWell("db-1") && w.runsWell("db-10") })
		w.await("the new pod runs elsewhere", 7*time.Minute, w.allRun)
		if lost := w.eventsWith("keeps being removed"); len(lost) > 0 {
			t.Errorf("events %q", lost)
		}
	})
}

func TestMigratedVMIsRestartedOnAnotherNode(t *testing.T) {
	for _, key := range []string{v1.LabelHostname, "cpu-model-migration.node.kubevirt.io/Skylake", v1.LabelTopologyZone} {
		for _, migration := range []string{"uid", ""} {
			t.Run(key+"/"+migration, func(t *testing.T) {
				play(t, withEachFence["detach"], func(w *world) {
					w.each(func(m *machine) {
						selector := map[string]string{key: m.name}
						w.setLabels(m, selector)
						w.editPod("db-1", func(pod *v1.Pod) {
							pod.Spec.NodeSelector, pod.Labels = selector, map[string]string{"kubevirt.io/migrationJobUID": migration}
						})
					}, "n1")
					w.cut("n1")
					if migration == "" || key == v1.LabelTopologyZone {
						w.wantStays("NowhereToGo")
						return
					}
					w.await("the VM runs elsewhere", time.Minute, w.allRun)
				})
			})
		}
	}
}
