package model

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
)

const confirmN0 = "kubectl ha-sidecar confirm-off n0"

func (w *world) wantDatabaseDown(when string, want bool) {
	w.t.Helper()
	if o := w.outageOfDatabase(); (o.Name != "") != want {
		w.t.Errorf("%s, the outage is %+v", when, o)
	}
}

func (w *world) changeLeaderAndRun(d time.Duration) {
	w.do(func() { w.kill(time.Second) })
	w.run(d)
}

// handDatabaseTo gives db-0 a controller that creates no successor.
func (w *world) handDatabaseTo(kind string) {
	w.workloads = w.workloads[1:]
	w.editPod("db-0", func(pod *v1.Pod) { pod.OwnerReferences[0].Kind = kind })
	if kind == "ReplicaSet" {
		w.api.Add(&appsv1.ReplicaSet{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "db-0"},
			Spec:       appsv1.ReplicaSetSpec{Template: v1.PodTemplateSpec{Spec: *w.pods["db-0"].Spec.DeepCopy()}},
		})
	}
}

func TestPodWithoutASuccessorIsDownUntilItIsScaledDown(t *testing.T) {
	for kind, scaleDown := range map[string]func(*world){
		"ReplicaSet": func(w *world) {
			fakeapi.Edit(w.api, namespace, "db-0", func(set *appsv1.ReplicaSet) { set.Spec.Replicas = new(int32(0)) })
		},
		"Cluster": func(w *world) { fakeapi.Delete[v1.PersistentVolumeClaim](w.api, namespace, "db-0") },
	} {
		t.Run(kind, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.do(func() { w.handDatabaseTo(kind) })
				w.cut("n0")
				w.await("the pod is gone", 3*time.Minute, func() bool { return w.pods["db-0"] == nil })
				w.do(func() { w.syncAttachment("db-0") })
				w.run(time.Minute)
				w.wantDatabaseDown("after the move", true)
				w.changeLeaderAndRun(time.Minute)
				w.wantDatabaseDown("under the next leader", true)
				w.do(func() { scaleDown(w) })
				w.run(5 * time.Second)
				w.wantDatabaseDown("after the scale-down", false)
			})
		})
	}
}

func TestPodThatEndsDuringAnOutageIsDownIfItIsStillWanted(t *testing.T) {
	fail := func(pod *v1.Pod) { pod.Status.Phase = v1.PodFailed }
	for name, c := range map[string]struct {
		kind string
		end  func(*v1.Pod)
		down bool
	}{
		"a Deployment's pod fails": {"ReplicaSet", fail, true},
		"an operator's pod fails":  {"Cluster", fail, true},
		"an operator scales down":  {"Cluster", terminate, false},
		"a Job fails":              {"Job", fail, false},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.do(func() { w.handDatabaseTo(c.kind) })
				w.hangWithFailingOff()
				w.run(time.Minute)
				w.do(func() { w.editPod("db-0", c.end) })
				w.run(10 * time.Second)
				w.wantDatabaseDown("after its end", c.down)
			})
		})
	}
}

func TestPodOfANodeThatReturnsIsDownUntilItIsReady(t *testing.T) {
	play(t, setup{}, func(w *world) {
		report := func(ready v1.ConditionStatus) {
			w.editPod("db-0", func(pod *v1.Pod) {
				setCondition(pod, v1.PodCondition{Type: v1.PodReady, Status: ready, LastTransitionTime: metav1.Now()})
			})
		}
		w.hangWithFailingOff()
		w.run(time.Minute)
		w.do(func() { report(v1.ConditionFalse) })
		w.run(5 * time.Second)
		w.do(func() { w.reconnect(w.machine("n0")); w.machine("n0").mute = true })
		w.run(10 * time.Second)
		if o := w.outageOfDatabase(); o.Step != status.Starting || o.Command != "" {
			w.t.Errorf("the outage is %+v", o)
		}
		w.changeLeaderAndRun(16 * time.Minute)
		w.wantDatabaseDown("under the next leader", true)
		w.do(func() { report(v1.ConditionTrue) })
		w.run(time.Second)
		w.wantDatabaseDown("once the pod is Ready", false)
	})
}

func TestPodThatCannotMountIsDownBeforeThatIsConfirmed(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.do(func() {
			w.machine("n0").mute = true
			w.editPod("db-0", func(pod *v1.Pod) {
				conditions := []v1.VolumeHealthCondition{{Status: v1.VolumeHealthInaccessible, Reason: "NoPath"}}
				pod.Status = v1.PodStatus{Phase: v1.PodPending, VolumeStatuses: []v1.PodVolumeStatus{podhealth.Entry("data", time.Now(), conditions...)}}
			})
		})
		w.run(30 * time.Second)
		w.wantDatabaseDown("while it waits", true)
	})
}

func TestAgentThatHangsPagesAtTheDeadlineOfItsFence(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.do(func() { w.devices["n0"] = hangs })
		w.cut("n0")
		w.awaitPage(2 * time.Minute)
		w.wantPageFor(90*time.Second, func() { w.wantMention(string(must(w.leader.get("/metrics"))), `ha_sidecar_pods_down{blocked="true"`) })
		w.wantGauge("ha_sidecar_power_offs_last_hour", 0)
	})
}

func TestNoChangeOfLeaderDelaysThePageBeyondFiveMinutes(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.do(func() { w.devices["n0"] = hangs })
		w.cut("n0")
		for range 6 {
			w.changeLeaderAndRun(50 * time.Second)
		}
		w.awaitPage(0)
	})
}

func TestDelayOfThePowerFileBlocksNoPod(t *testing.T) {
	play(t, setup{file: oneDevice + "delay: 3m"}, func(w *world) {
		w.cut("n0")
		for range 50 {
			w.run(5 * time.Second)
			if o := w.outageOfDatabase(); o.Blocked {
				w.t.Fatalf("the outage is %+v", o)
			}
		}
		w.changeLeaderAndRun(30 * time.Second)
		w.wantGauge("ha_sidecar_power_offs_last_hour", 1)
	})
}

func TestWaitOfThePowerFenceKeepsItsStartUnderTheNextLeader(t *testing.T) {
	play(t, setup{}, func(w *world) {
		wait := func() status.Wait {
			waits := w.status().Instance.Waits
			i := slices.IndexFunc(waits, func(wait status.Wait) bool { return wait.Reason == "PowerOff" })
			if i < 0 {
				w.t.Fatalf("the waits are %+v", waits)
			}
			w.wantMention(waits[i], "no answer", confirmN0)
			return waits[i]
		}
		w.hangWithFailingOff()
		w.run(4 * time.Minute)
		first := wait()
		w.changeLeaderAndRun(70 * time.Second)
		if next := wait(); next.Since.Sub(first.Since).Abs() > 10*time.Second {
			w.t.Errorf("the wait began at %v, and now at %v", first.Since, next.Since)
		}
	})
}

func TestOverdueWaitIsShownOnlyForItsPodAndNode(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.hangWithFailingOff()
		w.run(3 * time.Minute)
		for query, want := range map[string]int{"node=n0": 3, "pod=ns/db-0": 2, "node=n1": 0, "pod=ns/db-1": 0} {
			var r status.Report
			check(json.Unmarshal(must(w.leader.get(status.Path+"?"+query)), &r))
			if text := fmt.Sprint(r.Instance.Problems, r.Pods); strings.Count(text, status.WaitOverdue) != want || strings.Contains(text, "NODE") {
				w.t.Errorf("%s has %s, want %d overdue waits that name their node", query, text, want)
			}
		}
	})
}

func TestPowerLossIsForecastToMoveOnlyWithOutlets(t *testing.T) {
	for file, want := range map[string]status.Result{oneDevice: status.Blocked, oneDevice + bothOutlets: status.Moves} {
		play(t, setup{file: file, cords: 2}, func(w *world) {
			if got := w.forecast("db-0"); got.PowerLoss.Result != want || got.DeadNode.Result != status.Moves {
				w.t.Errorf("the forecast is %+v, want %s", got, want)
			}
		})
	}
}

func TestConfirmationEndsTheOutageOfAPulledCord(t *testing.T) {
	for name, before := range map[string]func(*world){
		"the power fence fails": func(*world) {},
		"the node is cordoned":  func(w *world) { w.editNode("n0", cordon) },
		"the breaker is open":   func(w *world) { w.machine("n1").cut, w.machine("n2").cut = true, true },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				m := w.machine("n0")
				w.do(func() { before(w); w.devices["n0"] = refuses; w.shutDown(m) })
				w.run(2 * time.Minute)
				command, remedy := confirmN0, "make sure that the machine of node n0 is off"
				if name == "the node is cordoned" { // Only the user knows that this machine need not be spared.
					command, remedy = "", "if its machine is off already, run "+confirmN0
				}
				if o := w.outageOfDatabase(); o.Command != command || !strings.Contains(o.Remedy, remedy) {
					w.t.Errorf("the outage is %+v", o)
				}
				taint, _ := nodestate.ConfirmationTaint(m.bootID())
				w.do(func() { w.editNode("n0", func(node *v1.Node) { node.Spec.Taints = append(node.Spec.Taints, taint) }) })
				w.run(time.Minute)
				w.wantDatabaseDown("after the confirmation", false)
				w.do(func() { w.reconnect(w.machine("n1")); w.reconnect(w.machine("n2")); clear(w.devices); w.uncordon(m) })
				w.await("the node is clean", 5*time.Minute, func() bool { return w.isWhole() && len(w.nodes["n0"].Spec.Taints) == 0 })
				w.run(5 * time.Second)
				if in := w.status().Instance; len(in.Waits)+len(in.Outages) > 0 || m.boots != 1 {
					w.t.Errorf("waits %+v and outages %+v after %d boots", in.Waits, in.Outages, m.boots)
				}
			})
		})
	}
}

func TestConfirmationIsNotAdvisedWhereItWouldScatterADisk(t *testing.T) {
	for name, s := range map[string]setup{"with a power fence": {}, "without a fence": {flags: []string{"--power-config="}}} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.do(func() {
					fakeapi.Edit(w.api, "", "files-0", func(pv *v1.PersistentVolume) {
						pv.Spec.AccessModes, pv.Spec.CSI.FSType = []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}, "btrfs"
					})
					second := newPod("second-0", "n0", "StatefulSet")
					second.Spec = *w.pods["files-0"].Spec.DeepCopy()
					w.api.Add(second)
				})
				w.cut("n0")
				w.run(3 * time.Minute)
				w.wantDatabaseDown("beside the shared disk", true)
				if got := fmt.Sprintf("%+v", w.status()); strings.Contains(got, "confirm-off") {
					w.t.Errorf("the status is %s", got)
				}
			})
		})
	}
}

func TestConfirmationIsNoCommandForANodeThatRenewsItsLease(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.hangWithFailingOff()
		w.run(2 * time.Minute)
		w.do(func() { w.machine("n0").ailments = ailments{mute: true} })
		for range 10 {
			w.run(15 * time.Second)
			if o := w.outageOfDatabase(); o.Name == "" || o.Command != "" {
				w.t.Errorf("the outage is %+v", o)
			}
		}
	})
}
