package model

import (
	"fmt"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// reportEnded does what a kubelet does with a deleted pod that it finds after a boot.
func reportEnded(pod *v1.Pod, phase v1.PodPhase) {
	pod.Status.Phase = phase
	pod.Status.ContainerStatuses = []v1.ContainerStatus{{State: v1.ContainerState{Terminated: &v1.ContainerStateTerminated{FinishedAt: metav1.Now()}}}}
}

func TestFinalizerIsStillNamedOnceTheMachineHasBooted(t *testing.T) {
	for _, phase := range []v1.PodPhase{v1.PodFailed, v1.PodSucceeded} {
		for _, newLeader := range []bool{false, true} {
			t.Run(fmt.Sprint(phase, ", a new leader: ", newLeader), func(t *testing.T) {
				play(t, setup{}, func(w *world) {
					w.do(func() {
						w.handToOperator("db-0", "operator", "n2")
						w.editPod("db-0", func(pod *v1.Pod) { pod.Finalizers = []string{"example.com/backup"} })
					})
					w.cut("n0")
					w.await("the machine has booted", 10*time.Minute, func() bool { return w.machine("n0").boots > 0 && w.machine("n0").responds() })
					w.run(time.Minute)
					if newLeader {
						w.changeLeaderAndRun(30 * time.Second)
					}

					w.do(func() { w.editPod("db-0", func(pod *v1.Pod) { reportEnded(pod, phase) }) })
					w.run(5 * time.Second)
					w.wantPageFor(10*time.Minute, func() { w.wantMention(w.outageOf("db-0"), "example.com/backup") })
				})
			})
		}
	}
}
