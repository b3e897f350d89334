package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
)

// This file has the pods that do not page because their workload is at fault, and the limits of that evidence.

// reportNotReadyFor lets a node report that it is not Ready for a while.
func (w *world) reportNotReadyFor(node string, d time.Duration) {
	w.each(func(m *machine) { m.notReady = true }, node)
	w.run(d)
	w.each(func(m *machine) { m.notReady = false }, node)
}

func (w *world) restartWithoutSecret(workload string) {
	w.do(func() {
		w.giveOwnFault(workload, lacksSecret)
		w.restartOnSameNode(workload)
	})
}

// wantNoPagingPodFor is like wantNoPageFor, but also finds a page that would end between two scrapes.
func (w *world) wantNoPagingPodFor(d time.Duration) {
	w.t.Helper()
	for range seconds(d) {
		w.run(time.Second)
		for _, o := range w.status().Instance.Outages {
			if o.Pages {
				w.t.Fatalf("the outage is %+v", o)
			}
		}
	}
}

func TestMissingSecretStaysSilentThroughAHiccup(t *testing.T) {
	for name, hiccup := range map[string]func(*world){
		"of its node":   func(w *world) { w.reportNotReadyFor("n1", 35*time.Second) },
		"of the leader": func(w *world) { w.changeLeaderAndRun(2 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, onlyDetach, func(w *world) {
				w.restartWithoutSecret("db-1")
				w.wantNoPageFor(10 * time.Minute)

				hiccup(w)
				w.wantNoPagingPodFor(time.Minute)
			})
		})
	}
}

func TestSecretThatHasBeenCreatedExcusesNoBrokenNode(t *testing.T) {
	play(t, onlyDetach, func(w *world) {
		w.restartWithoutSecret("db-1")
		w.run(3 * time.Minute)

		w.each(func(m *machine) {
			delete(w.ownFaults, "db-1")
			failSandboxes(m)
		}, "n1")
		w.awaitPage(6 * time.Minute) // The events are read every 30 s.
	})
}

func TestPodWhoseSpecIsRepairedGetsTheTimeOfAnOrdinaryStart(t *testing.T) {
	play(t, onlyDetach, func(w *world) {
		w.restartWithoutSecret("db-1")
		w.run(10 * time.Minute)

		w.do(func() {
			delete(w.ownFaults, "db-1")
			w.slowMounts["db-1"] = slowMount{stage: 40 * time.Second}
			w.restartOnSameNode("db-1")
		})
		w.wantNoPagingPodFor(time.Minute)
	})
}

func TestOnlyAnotherReplicaExcusesAWaitForItsVolume(t *testing.T) {
	s := onlyDetach
	s.fixedPlacement = true
	play(t, s, func(w *world) {
		w.run(time.Minute)
		w.do(func() {
			debug := newPodWithClaim("debug", "n1", "Job", "db-1")
			debug.OwnerReferences = nil
			setRunning(debug, true)
			w.api.Add(debug)
			w.machine("n1").neverUnmounts = uniqueName("db-1")
			w.readChanges()
			w.deleteGracefully(w.pods["db-1"])
		})

		w.awaitPage(6 * time.Minute)
		w.wantMention(w.outageOf("db-1"), "another pod works with the volume on node n1")
	})
}

func TestPodThatIsNotReadyByItselfDoesNotPageAfterAHiccupOfItsNode(t *testing.T) {
	for name, unready := range map[string]func(*world){
		"a standby": func(w *world) { w.giveOwnFault("db-1", failsReadiness) },
		"a sidecar": func(w *world) {
			w.editPod("db-1", func(pod *v1.Pod) {
				pod.Spec.InitContainers = []v1.Container{{Name: "proxy", RestartPolicy: new(v1.ContainerRestartPolicyAlways)}}
				pod.Status.InitContainerStatuses = []v1.ContainerStatus{{Name: "proxy", State: v1.ContainerState{Running: &v1.ContainerStateRunning{}}}}
				setCondition(pod, v1.PodCondition{Type: v1.ContainersReady, Status: v1.ConditionFalse})
				setCondition(pod, v1.PodCondition{Type: v1.PodReady, Status: v1.ConditionFalse})
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, onlyDetach, func(w *world) {
				w.do(func() { unready(w) })
				w.run(10 * time.Minute)

				w.reportNotReadyFor("n1", 5*time.Second)
				w.wantNoPageFor(15 * time.Minute)
			})
		})
	}
}
