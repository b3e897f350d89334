package model

import (
	"context"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// readWithoutLeader is what the command status finds by itself.
func (w *world) readWithoutLeader() []status.Outage { return w.readNamespaceWithoutLeader("") }

func (w *world) readNamespaceWithoutLeader(name string) []status.Outage {
	var r *replica
	w.do(func() { r, _ = w.newReplica() })
	return must(outage.Read(context.Background(), kubernetes.NewForConfigOrDie(r.connect()), name, clock.RealClock{}))
}

func TestPodIsDownWithoutAKnownFailure(t *testing.T) {
	recreate := func(w *world) { w.forceDelete("db-4") }
	for name, c := range map[string]struct {
		fault  func(*world, *machine)
		reason string
	}{
		"its mount fails":                {func(w *world, m *machine) { m.neverMounts = true; recreate(w) }, "CannotStart"},
		"its mount fails after a reboot": {func(w *world, m *machine) { m.bootTime = time.Second; w.reboot(m); m.neverMounts = true }, "CannotStart"},
		"its attach fails": {func(w *world, m *machine) {
			w.attacher.publishFails, m.neverMounts = true, true
			recreate(w)
			w.editAttachment("db-4", markDetached)
		}, "AwaitingAttach"},
		"its kubelet starts nothing": {func(w *world, m *machine) { m.mute = true; recreate(w) }, "AwaitingKubelet"},
		"its kubelet stops nothing":  {func(w *world, m *machine) { m.mute = true; w.editPod("db-4", terminate) }, "AwaitingKubelet"},
		"an operator's pod does not stop": {func(w *world, m *machine) {
			w.handToOperator("db-4", knownOperator, "n1")
			m.mute = true
			w.editPod("db-4", terminate)
		}, "AwaitingKubelet"},
		"an operator's pod is Completed on a dead node": {func(w *world, m *machine) {
			w.handToOperator("db-4", knownOperator, "n1")
			w.editPod("db-4", func(pod *v1.Pod) { pod.Status.Phase = v1.PodSucceeded })
			w.shutDown(m)
		}, "NoSuccessor"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{detachFence: true, noPower: true, fixedPlacement: true, mode: "observe"}, func(w *world) {
				w.each(func(m *machine) { c.fault(w, m) }, "n4")
				w.run(75 * time.Second)
				if s, code := statuscmd.Summarize([]status.Report{w.status()}); len(s.Down) != 1 || code == 0 {
					t.Fatalf("status exits with %d for %+v", code, s.Down)
				}
				if got := w.readWithoutLeader(); len(got) != 1 || got[0].Name != "db-4" || got[0].Reason != c.reason {
					t.Errorf("without a leader, the outages are %+v", got)
				}
				if w.run(2 * time.Minute); !w.outageOf("db-4").Blocked {
					t.Errorf("the outage is %+v", w.outageOf("db-4"))
				}
				w.awaitPage(2 * time.Minute)
			})
		})
	}
}

func TestPodWhoseProgramFailsIsNotDown(t *testing.T) {
	for name, fault := range map[string]func(*world){
		"it crashes": func(w *world) { w.editPod("db-4", func(pod *v1.Pod) { setRunning(pod, false) }) },
		"its init container runs": func(w *world) {
			w.editPod("db-4", func(pod *v1.Pod) { setRunning(pod, false); pod.Status.Phase = v1.PodPending })
		},
		"it crashes after a slow start": func(w *world) { w.editPod("db-4", func(pod *v1.Pod) { setRunning(pod, false) }) },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.run(20 * time.Minute) // its node has been Ready for long
				if w.each(func(m *machine) { m.mute = true }, "n4"); strings.Contains(name, "slow") {
					w.do(func() { w.editPod("db-4", setWaiting) })
					w.run(90 * time.Second)
				}
				w.do(func() { fault(w) })
				w.run(2 * time.Minute)
				if got := append(w.status().Instance.Outages, w.readWithoutLeader()...); len(got) > 0 {
					t.Errorf("the outages are %+v", got)
				}
			})
		})
	}
}

func TestPodOfADeadNodeIsListedBeforeAnyInstall(t *testing.T) {
	play(t, setup{idle: true}, func(w *world) {
		w.cut("n1")
		w.run(2 * time.Minute)
		if got := w.readWithoutLeader(); len(got) != 1 || !got[0].Blocked || got[0].Node != "n1" || got[0].Next != "" {
			t.Errorf("the outages are %+v", got)
		}
	})
}

func TestNodeThatFlapsBlocksItsPod(t *testing.T) {
	for _, period := range []time.Duration{30 * time.Second, 35 * time.Second, 45 * time.Second} {
		t.Run(period.String(), func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.each(func(m *machine) {
					m.mute, m.renewsEvery = true, period
					w.editPod("db-1", func(pod *v1.Pod) { setCondition(pod, v1.PodCondition{Type: v1.PodReady, Status: v1.ConditionFalse}) })
				}, "n1")
				w.awaitPage(pagesWithin)
				for range 12 {
					if w.run(5 * time.Second); !w.hasCauseToPage() {
						t.Fatalf("the page has ended: %+v", w.outageOf("db-1"))
					}
				}
			})
		})
	}
}

func TestOrdinaryWaitDoesNotPage(t *testing.T) {
	for name, wait := range map[string]func(*world){
		"a slow attach": func(w *world) {
			w.do(func() { w.attacher.attachTakes = 110 * time.Second; w.addWorkload("db-9", "n2", blockDriver) })
		},
		"a Job waits for a volume": func(w *world) {
			w.each(func(m *machine) {
				job := newPod("backup", m.name, "Job")
				job.Spec.Volumes, m.mute = w.pods["db-1"].Spec.Volumes, true
				setScheduled(job)
				w.api.Add(job)
			}, "n2")
			w.run(5 * time.Minute)
		},
		"a pod with a finalizer stops slowly": func(w *world) {
			w.each(func(m *machine) {
				m.mute = true
				w.setFinalizers("db-1", "example.com/deregister")
				w.editPod("db-1", terminate)
			}, "n1")
			w.run(29 * time.Second)
			w.each(func(m *machine) { m.mute = false }, "n1")
			w.later(20*time.Second, func() { w.do(func() { w.setFinalizers("db-1") }) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{detachFence: true, noPower: true}, func(w *world) {
				w.run(time.Minute)
				wait(w)
				for range 60 {
					if w.run(2 * time.Second); w.pages() {
						t.Fatalf("the pager fires for %+v", w.status().Instance.Outages)
					}
				}
			})
		})
	}
}
