package model

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has one scenario for each rule of the pager, and for each kind of outage that it must not miss.

// wantFirstPageAfter checks that the pager is silent until shortly before a time, and fires by then. An outage counts
// from the node's last heartbeat.
func (w *world) wantFirstPageAfter(d time.Duration) {
	w.t.Helper()
	w.wantNoPageFor(d - 2*scrapeEvery)
	w.awaitPage(2*scrapeEvery + renewInterval)
}

// wantPageFor checks that the pager has a cause throughout a time, and calls check at each scrape.
func (w *world) wantPageFor(d time.Duration, check func()) {
	w.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); w.run(scrapeEvery) {
		if !w.hasCauseToPage() {
			w.t.Fatalf("the page has ended: %+v", w.status().Instance.Outages)
		}
		check()
	}
}

func TestOnlyMaintenanceThatWasAnnouncedDelaysThePage(t *testing.T) {
	cordonNode := func(w *world, m *machine) { w.editNode(m.name, cordon) }
	pause := func(w *world, m *machine) { w.annotate(m.name, volume.AnnotationPaused, "true") }
	nothing := func(*world, *machine) {}
	for name, c := range map[string]struct {
		before, after func(*world, *machine)
		pagesAfter    time.Duration
	}{
		"no maintenance":      {nothing, nothing, 90 * time.Second},
		"a cordon before":     {cordonNode, nothing, 10 * time.Minute},
		"a pause before":      {pause, nothing, 10 * time.Minute},
		"a graceful shutdown": {func(w *world, m *machine) { w.shutDownGracefully(m, reportsShutdown) }, nothing, 10 * time.Minute},
		"a cordon after":      {nothing, cordonNode, 90 * time.Second},
		"a pause after":       {nothing, pause, 90 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{noPower: true}, func(w *world) {
				w.run(time.Minute)
				w.each(func(m *machine) { c.before(w, m) }, "n1")
				w.run(3 * time.Second)
				w.each(isolate, "n1")
				w.run(45 * time.Second)
				w.each(func(m *machine) { c.after(w, m) }, "n1")
				w.wantFirstPageAfter(c.pagesAfter - 45*time.Second)
			})
		})
	}
}

func TestReadyNodeThatStartsNoPodPages(t *testing.T) {
	for name, fault := range map[string]func(*machine){"cgroups": failCgroups, "sandboxes": failSandboxes, "a stall": stallKubelet} {
		t.Run(name, func(t *testing.T) {
			play(t, onlyDetach, func(w *world) {
				w.run(time.Minute)
				w.do(func() { w.restartOnSameNode("db-1") })
				w.each(fault, "n1")
				w.wantFirstPageAfter(5 * time.Minute)
			})
		})
	}
}

func TestRestartOfAStuckPodDoesNotDelayItsPage(t *testing.T) {
	for _, every := range []time.Duration{30 * time.Second, 150 * time.Second} {
		t.Run(every.String(), func(t *testing.T) {
			play(t, onlyDetach, func(w *world) {
				w.each(failCgroups, "n1")
				for range 5 * time.Minute / every {
					w.do(func() { w.restartOnSameNode("db-1") })
					w.run(every)
				}
				w.awaitPage(scrapeEvery)
			})
		})
	}
}

func TestJobOnANodeThatStartsNoPodPages(t *testing.T) {
	s := onlyDetach
	s.prepare = func(w *world) {
		w.addJob("db-job", "n1", time.Hour)
		w.keepWorkloads("db-job")
		failSandboxes(w.machine("n1"))
	}
	play(t, s, func(w *world) { w.awaitPage(5*time.Minute + scrapeEvery) })
}

func TestPodThatFitsNoNodePages(t *testing.T) {
	for name, c := range map[string]struct {
		obstacle   func(*v1.Node)
		pagesAfter time.Duration
	}{
		"a taint": {func(node *v1.Node) { node.Spec.Taints = []v1.Taint{{Key: "full", Effect: v1.TaintEffectNoSchedule}} }, 5 * time.Minute},
		"a drain": {cordon, 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, onlyDetach, func(w *world) {
				w.each(func(m *machine) {
					w.confineToZone(m)
					w.editNode(m.name, c.obstacle)
					w.deleteGracefully(w.pods["db-1"])
				}, "n1")
				w.await("the pod has no node", time.Minute, func() bool { return w.pods["db-1"] != nil && w.pods["db-1"].Spec.NodeName == "" })
				w.wantFirstPageAfter(c.pagesAfter)

				// Neither a later cordon nor a scheduler that does not answer ends the page.
				w.do(func() {
					w.editNode("n3", cordon)
					w.editPod("db-1", func(pod *v1.Pod) { pod.Status.Conditions = nil })
				})
				w.wantPageFor(time.Minute, func() {})
			})
		})
	}
}

func TestPodWhoseClaimGetsNoVolumeIsNotToldToAddANode(t *testing.T) {
	play(t, onlyDetach, func(w *world) {
		w.do(func() {
			w.api.Add(&v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
				Namespace: namespace, Name: "logs", Annotations: map[string]string{"volume.kubernetes.io/storage-provisioner": blockDriver},
			}})
			w.editWorkload("db-1", func(pod *v1.Pod) {
				logs := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "logs"}}
				pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: "logs", VolumeSource: logs})
				pod.Spec.NodeSelector = map[string]string{"has": "none"} // The model's scheduler does not look at claims.
			})
			w.deleteGracefully(w.pods["db-1"])
		})

		w.awaitPage(6 * time.Minute)
		if o := w.outageOf("db-1"); !strings.Contains(o.Remedy, "kubectl describe pvc -n ns logs") || strings.Contains(o.Remedy, "node") {
			t.Errorf("the outage is %+v", o)
		}
	})
}

func TestHungRuntimePagesByTheTimeOfItsPod(t *testing.T) {
	play(t, setup{noPower: true}, func(w *world) {
		w.run(10 * time.Minute)
		w.each(hangRuntime, "n1")
		w.awaitPage(5*time.Minute + scrapeEvery)
		w.run(time.Minute)
		w.wantPageFor(12*time.Minute, func() {})
	})
}

func TestPodThatWasUnreadyBeforeItsNodeFlapsPages(t *testing.T) {
	for _, lead := range []time.Duration{90 * time.Second, 3 * time.Minute, time.Hour} {
		t.Run(lead.String(), func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.run(time.Minute)
				w.each(func(m *machine) {
					m.mute = true
					w.editPod("db-1", func(pod *v1.Pod) { setProbeResult(pod, false) })
				}, "n1")
				w.run(lead)

				w.each(func(m *machine) { m.renewsEvery = 45 * time.Second }, "n1")
				w.awaitPage(2 * time.Minute)
				w.wantPageFor(10*time.Minute, func() {})
			})
		})
	}
}

func TestDeadArrayPagesForAllItsPodsWithOneRemedyThroughTheTrials(t *testing.T) {
	for name, s := range map[string]setup{
		"three nodes":         {nodes: 3, detachFence: true, noPower: true, defaultLimit: true, nodeMonitor: true},
		"five nodes":          {detachFence: true, noPower: true, defaultLimit: true, nodeMonitor: true},
		"no fence or monitor": {noPower: true, defaultLimit: true},
	} {
		t.Run(name, func(t *testing.T) {
			s.prepare = func(w *world) { w.keepWorkloads("db-0", "db-1", "db-2") }
			play(t, s, func(w *world) {
				w.do(func() { w.addBudget("db-2") })
				w.run(time.Minute)
				w.do(func() { w.setStorage(storageFails) })
				w.awaitPage(90*time.Second + scrapeEvery)
				w.run(scrapeEvery)

				w.wantPageFor(25*time.Minute, func() {
					outages := w.status().Instance.Outages
					for _, o := range outages {
						sameEntry := o.Message == outages[0].Message && strings.Contains(o.Message, blockDriver)
						if len(outages) != 3 || !o.Pages || !sameEntry || o.Command != "" || !strings.HasPrefix(o.Remedy, "check the storage system") {
							t.Fatalf("the outages are %s", describeOutages(outages...))
						}
					}
				})
				w.await("a trial was made", 0, func() bool { return w.evictions > 0 })
			})
		})
	}
}

func TestScaleDownDuringAMoveEndsItsOutageForGood(t *testing.T) {
	for _, workload := range []string{"db-set-0", "db-web"} {
		for _, newLeader := range []bool{false, true} {
			t.Run(fmt.Sprint(workload, " with a new leader: ", newLeader), func(t *testing.T) {
				s := onlyDetach
				s.prepare = func(w *world) {
					w.addReplicas("db-set", "n1")
					w.addDiskUser("db-web", "n1")
				}
				play(t, s, func(w *world) {
					w.run(time.Minute)
					w.each(isolate, "n1")
					w.run(30 * time.Second)
					w.do(func() { w.scaleWorkload(workload, 0) })
					w.run(20 * time.Minute)
					moves := w.status().Instance.PastMoves
					if !slices.ContainsFunc(moves, func(m status.PastMove) bool { return m.Unwanted && !m.Recovered.IsZero() }) {
						t.Errorf("no record has closed without a successor: %+v", moves)
					}

					w.do(func() { w.scaleWorkload(workload, 1) })
					w.runWithoutPage(2 * time.Minute)
					if newLeader {
						w.changeLeaderAndRun(time.Minute)
					}

					w.do(func() { w.deleteGracefully(w.podOf(workload)) })
					for range 45 {
						if w.run(time.Second); len(w.status().Instance.Outages)+len(w.readWithoutLeader()) > 0 {
							t.Fatalf("an ordinary restart is an outage: %+v, %+v", w.status().Instance.Outages, w.readWithoutLeader())
						}
					}
				})
			})
		}
	}
}

func TestLongMountGetsNoAdviceToDeleteItsPod(t *testing.T) {
	for name, work := range map[string]slowMount{"an fsck": {stage: time.Hour}, "a change of ownership": {ownership: time.Hour}} {
		t.Run(name, func(t *testing.T) {
			play(t, onlyDetach, func(w *world) {
				w.do(func() {
					w.slowMounts["db-1"] = work
					w.restartOnSameNode("db-1")
				})
				w.awaitPage(5*time.Minute + scrapeEvery)
				w.wantPageFor(10*time.Minute, func() {
					if o := w.outageOf("db-1"); o.Command != "" || strings.Contains(o.Remedy, "delete") || !strings.Contains(o.Remedy, "finish") {
						t.Fatalf("the outage is %+v", o)
					}
				})
			})
		})
	}
}

func TestAttacherIsNotBlamedWhileTheOldNodeChecksTheFilesystem(t *testing.T) {
	play(t, onlyDetach, func(w *world) {
		w.do(func() {
			w.slowMounts["db-1"] = slowMount{stage: time.Hour}
			w.restartOnSameNode("db-1")
		})
		w.run(time.Minute)
		w.each(w.drain, "n1")

		w.awaitPage(7 * time.Minute)
		w.wantPageFor(5*time.Minute, func() {
			if o := w.outageOf("db-1"); strings.Contains(o.Remedy, "attacher") {
				t.Fatalf("the outage is %+v", o)
			}
		})
	})
}
