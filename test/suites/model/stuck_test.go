package model

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func (w *world) reportOfSidecar() (report status.Report) {
	check(json.Unmarshal(must(w.besideDriver.get(status.Path)), &report))
	return report
}

func (w *world) wantMention(of any, parts ...string) {
	w.t.Helper()
	for _, part := range parts {
		if got := fmt.Sprintf("%+v", of); !strings.Contains(got, part) {
			w.t.Errorf("%q is not in %s", part, got)
		}
	}
}

// wedgeKubelet leaves n1 with a kubelet that only renews its Lease, and deletes its pod.
func (w *world) wedgeKubelet(ready v1.ConditionStatus, grace time.Duration) {
	w.do(func() {
		m := w.machine("n1")
		m.mute = true
		m.broken.Insert("db-1") // which this kubelet does not report
		w.setReady("n1", ready)
		if grace == 0 {
			w.forceDelete("db-1")
			return
		}
		w.editPod("db-1", func(pod *v1.Pod) {
			pod.DeletionTimestamp, pod.DeletionGracePeriodSeconds = &metav1.Time{Time: time.Now().Add(grace)}, new(int64(grace.Seconds()))
		})
	})
}

func (w *world) wantNoStorageFence() {
	w.t.Helper()
	w.do(func() {
		if w.storage.fences > 0 {
			w.t.Error("the storage has cut a pod off")
		}
	})
}

func TestVolumeThatItsNodeDoesNotReleaseIsFencedOnceOverdue(t *testing.T) {
	for name, c := range map[string]struct {
		ready         v1.ConditionStatus
		grace, spared time.Duration
		refusal       string
	}{
		"dead boot disk":    {v1.ConditionFalse, 30 * time.Second, 2 * time.Minute, "PodCannotStop"},
		"long grace period": {v1.ConditionTrue, 4 * time.Minute, 10 * time.Minute, "PodCannotStop"},
		"never unmounted":   {v1.ConditionTrue, 0, 6 * time.Minute, "NotDetached"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{sidecar: true, storageFence: classfence.Detach, fixedPlacement: true}, func(w *world) {
				w.wedgeKubelet(c.ready, c.grace)
				w.run(c.spared)
				w.wantNoStorageFence()
				w.await("the pod runs elsewhere", 4*time.Minute, w.allRun)
				w.run(time.Minute)
				w.wantMention(w.reportOfSidecar().Instance.Nodes, "may still be mounted there (db-1)")
				w.wantSwitched()
			})
		})
		t.Run(name+" without a storage fence", func(t *testing.T) {
			play(t, setup{fixedPlacement: true}, func(w *world) {
				w.wedgeKubelet(c.ready, c.grace)
				w.run(c.spared + 3*time.Minute)
				w.wantEvent(c.refusal, "reboot")
				w.wantMention(w.status().Instance.Moves, c.refusal, "reboot")
				w.wantSwitched()
			})
		})
	}
}

func TestSuccessorsOptOutSparesAVolumeThatIsNotUnmounted(t *testing.T) {
	play(t, setup{sidecar: true, storageFence: classfence.Detach, fixedPlacement: true}, func(w *world) {
		w.wedgeKubelet(v1.ConditionTrue, 0)
		w.run(time.Minute)
		w.do(func() {
			w.editPod("db-1", func(pod *v1.Pod) { metav1.SetMetaDataAnnotation(&pod.ObjectMeta, "ha-sidecar.io/failover", "disabled") })
		})
		w.run(9 * time.Minute)
		w.wantNoStorageFence()
		w.wantMention(w.reportOfSidecar().Instance.Moves, "OptedOut")
	})
}

func TestNextLeaderKnowsANodeThatWasDeletedWhileDown(t *testing.T) {
	play(t, setup{mode: plan.ModeObserve}, func(w *world) {
		w.cut("n1")
		w.run(monitorGrace + 5*time.Second)
		w.do(func() { w.powerOff(w.machine("n1")); w.deleteNode(w.machine("n1")) })
		w.run(2 * time.Second)
		w.do(func() { w.mode = plan.ModeEnforce; w.kill(time.Second) })
		w.run(2 * time.Minute)
		w.wantMention(w.status().Instance.Moves, "n1", "db-1")
		w.wantEvent("--trust-node-deletion")
		w.do(func() { w.flags = []string{"--trust-node-deletion"}; w.kill(time.Second) })
		w.await("the pod runs elsewhere", 2*time.Minute, w.allRun)
	})
}

func TestNextLeaderOnlyReportsANodeThatWasDeletedWhileReady(t *testing.T) {
	play(t, setup{flags: []string{"--trust-node-deletion"}}, func(w *world) {
		w.cut("n1")
		w.do(func() { w.deleteNode(w.machine("n1")); w.forceDelete("db-1") })
		w.run(20 * time.Second)
		w.do(func() { w.kill(time.Second) })
		w.run(4 * time.Minute)
		w.wantMention(w.status().Instance.Moves, "ObjectMissing")
	})
}

func TestFailingDetachIsNotBlamedOnTheNode(t *testing.T) {
	play(t, setup{fixedPlacement: true}, func(w *world) {
		w.do(func() {
			fakeapi.Edit(w.api, "", w.attachments["db-1"].Name, func(va *storagev1.VolumeAttachment) {
				va.Finalizers, va.Status.DetachError = []string{"external-attacher"}, &storagev1.VolumeError{Message: "the manager is down"}
			})
			w.machine("n1").broken.Insert("db-1")
		})
		w.run(3 * time.Minute)
		w.wantEvent("NotDetached", "the manager is down", "check the driver's attacher")
	})
}

func TestNewPodIsNotMovedForTheUnmountOfAnOldOne(t *testing.T) {
	play(t, setup{fixedPlacement: true}, func(w *world) {
		w.wedgeKubelet(v1.ConditionTrue, 0)
		w.await("the volume is overdue", 9*time.Minute, func() bool { return len(w.eventsWith("NotDetached")) > 0 })
		w.do(func() { w.editPod("db-1", func(pod *v1.Pod) { pod.Spec.NodeName = "n1" }) })
		w.run(time.Minute)
		if evicted := w.eventsWith("FailoverEvicted"); len(evicted) > 0 {
			t.Errorf("events %q", evicted)
		}
	})
}

func TestGuessedAddressIsNoProtection(t *testing.T) {
	play(t, setup{sidecar: true, storageFence: classfence.Network}, func(w *world) {
		report := w.reportOfSidecar()
		w.wantMention(report.Instance.Problems, status.FenceAddressAssumed)
		w.wantMention(report.Pods, "Unproven:true")
		w.cut("n1")
		w.run(3 * time.Minute)
		w.wantMention(w.reportOfSidecar().Instance.Nodes, "is not Ready")
	})
}

func TestPodThatHasStoppedButIsNeverUnmountedIsFenced(t *testing.T) {
	play(t, setup{sidecar: true, storageFence: classfence.Detach}, func(w *world) {
		w.wedgeKubelet(v1.ConditionTrue, 30*time.Second)
		w.do(func() { w.editPod("db-1", func(pod *v1.Pod) { pod.Status.Phase = v1.PodSucceeded }) })
		w.run(6 * time.Minute)
		w.wantNoStorageFence()
		w.await("the pod runs elsewhere", 4*time.Minute, w.allRun)
	})
}

func TestDeniedDeletionStaysVisibleAndIsRetried(t *testing.T) {
	play(t, setup{flags: []string{"--trust-shutdown-taint=always"}}, func(w *world) {
		var pods []string
		w.do(func() {
			w.stalled = true
			w.failRequests("delete", "pods")
			for name := range w.machine("n0").runs {
				pods = append(pods, name)
			}
			w.powerOff(w.machine("n0"))
			w.editNode("n0", func(node *v1.Node) {
				node.Spec.Taints = []v1.Taint{{Key: "node.cloudprovider.kubernetes.io/shutdown", Effect: v1.TaintEffectNoSchedule}}
			})
		})
		w.run(4 * time.Minute)
		for _, name := range pods {
			w.wantMention(w.status().Instance.Moves, "deleting pod "+namespace+"/"+name)
		}
		w.do(func() { w.api.SetFault(nil) })
		w.await("the pods run elsewhere", 2*time.Minute, w.allRun)
	})
}
