package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// Each of these tests breaks something that a storage fence could assume. The invariants judge the data.

var (
	withDetach    = setup{detachFence: true, noPower: true, writesHang: true}
	withUnpublish = setup{sidecar: true, storageFence: classfence.Detach, noPower: true, writesHang: true}
	withNetwork   = setup{sidecar: true, storageFence: classfence.Network, noPower: true}
)

func playBothDetaches(t *testing.T, scenario func(*world)) {
	t.Helper()
	for name, s := range map[string]setup{"detach": withDetach, "unpublish": withUnpublish} {
		t.Run(name, func(t *testing.T) { play(t, s, scenario) })
	}
}

// wantStays lets a failure of n1 last, and requires that its pod keeps its volume.
func (w *world) wantStays(reason move.Reason) {
	w.t.Helper()
	w.run(3 * time.Minute)
	w.wantEvent(string(reason))
	w.do(func() {
		if w.pods["db-1"].Spec.NodeName != "n1" || w.storage.fences > 0 {
			w.t.Errorf("the pod is on %s, after %d fences", w.pods["db-1"].Spec.NodeName, w.storage.fences)
		}
	})
}

func TestMountsAtBothAddressesOfANodeAreFenced(t *testing.T) {
	play(t, withNetwork, func(w *world) {
		w.do(func() { w.addWorkload("db-10", "n1", blockDriver) })
		w.await("both pods run", time.Minute, w.allRun)
		w.cut("n1")
		w.await("they run elsewhere", 2*time.Minute, w.allRun)
	})
}

func TestNodeWithAFencedMountGetsNoOtherVolume(t *testing.T) {
	playBothDetaches(t, func(w *world) {
		w.cut("n1")
		w.await("the pod runs elsewhere", 2*time.Minute, w.allRun)
		w.each(w.reconnect, "n1")
		w.run(time.Minute)
		w.do(func() { w.addWorkload("db-other", "n1", blockDriver) })
		w.run(time.Minute)
		w.each(w.reboot, "n1")
		w.await("the other pod runs", 2*time.Minute, w.allRun)
	})
}

func TestPodThatArrivesOnAFailedNodeLeavesItAgain(t *testing.T) {
	for _, after := range []int{45, 46, 47, 48, 49, 50, 52, 60} {
		playBothDetaches(t, func(w *world) {
			w.each(w.renew, "n1")
			w.cut("n1")
			w.run(time.Duration(after) * time.Second)
			w.do(func() { w.addWorkload("db-late", "n1", blockDriver) })
			w.await("both pods run elsewhere", 2*time.Minute, w.allRun)
		})
	}
}

func TestDetachAwaitsAnAttachThatIsUnderWay(t *testing.T) {
	play(t, withDetach, func(w *world) {
		w.cut("n1")
		w.do(func() { w.attacher.attachTakes = 80 * time.Second; w.addWorkload("db-slow", "n1", blockDriver) })
		w.await("both pods run elsewhere", 5*time.Minute, w.allRun)
	})
}

func TestShareIsNotBehindTheDetachOfItsClass(t *testing.T) {
	for _, edit := range []func(*v1.PersistentVolume){
		func(pv *v1.PersistentVolume) { pv.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteMany} },
		func(pv *v1.PersistentVolume) { pv.Spec.CSI.FSType = "nfs4" },
	} {
		makeShare := func(w *world) { w.storage.shares.Insert("db-1"); fakeapi.Edit(w.api, "", "db-1", edit) }
		playBothDetaches(t, func(w *world) {
			w.do(func() { makeShare(w) })
			w.cut("n1")
			w.wantStays(move.FenceNotTrusted)
		})
		play(t, setup{detachFence: true, prepare: makeShare}, func(w *world) {
			w.cut("n1")
			w.await("the power fence frees the pod", 2*time.Minute, w.allRun)
		})
	}
}

func TestEditOfAClassDoesNotReviveItsFailedFence(t *testing.T) {
	play(t, withDetach, func(w *world) {
		w.do(func() {
			w.storage.shares.Insert("db-1")
			fakeapi.Edit(w.api, namespace, classfence.ResultsConfigMap, func(cm *v1.ConfigMap) {
				for key := range cm.Data {
					cm.Data[key] = `{"version":1,"outcome":"Failed","class":"` + blockDriver + `"}`
				}
			})
			fakeapi.Edit(w.api, "", blockDriver, func(class *storagev1.StorageClass) { class.MountOptions = []string{"noatime"} })
		})
		w.cut("n1")
		w.wantStays(move.FenceNotTrusted)
	})
}

// plugDisk gives db-1 a second disk as KubeVirt does: in a pod that db-1 owns, and that is tied to its node. Only db-1 opts in.
func (w *world) plugDisk() {
	w.do(func() { w.addWorkload("db-plugged", "n1", blockDriver) })
	w.do(func() {
		w.editPod("db-1", func(pod *v1.Pod) { pod.Annotations = map[string]string{volume.ScopeKey: "enabled"} })
		w.editPod("db-plugged", func(pod *v1.Pod) {
			pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(w.pods["db-1"], v1.SchemeGroupVersion.WithKind("Pod"))}
			pod.Spec.NodeSelector, pod.Spec.Containers[0].VolumeMounts = map[string]string{v1.LabelHostname: "n1"}, nil
		})
	})
	w.await("both pods run", time.Minute, w.allRun)
}

func TestPodIsFencedTogetherWithThePodsThatItOwns(t *testing.T) {
	for name, s := range map[string]setup{"detach": withDetach, "unpublish": withUnpublish, "network": withNetwork, "power": {}} {
		for _, scope := range []plan.Scope{plan.ScopeOptIn, plan.ScopeAll} {
			t.Run(name+" "+string(scope), func(t *testing.T) {
				s.commonFlags = []string{"--failover-scope=" + string(scope)}
				play(t, s, func(w *world) {
					w.plugDisk()
					w.cut("n1")
					w.await("both run elsewhere", 2*time.Minute, w.allRun)
				})
			})
		}
	}
}

func TestPodStaysWithAnOwnedPodThatCannotBeFenced(t *testing.T) {
	for reason, change := range map[move.Reason]func(*world){
		move.OptedOut: func(w *world) {
			w.editPod("db-plugged", func(pod *v1.Pod) { pod.Annotations = map[string]string{volume.ScopeKey: "disabled"} })
		},
		move.NoFence: func(w *world) {
			fakeapi.Edit(w.api, "", "db-plugged", func(pv *v1.PersistentVolume) { pv.Spec.StorageClassName = "other" })
		},
		move.UnsafeVolume: func(w *world) {
			w.addOwnedPod(v1.Volume{Name: "data", VolumeSource: v1.VolumeSource{ISCSI: &v1.ISCSIVolumeSource{IQN: "iqn.disk"}}})
		},
		"NowhereToGo": func(w *world) {
			w.editPod("db-1", func(pod *v1.Pod) { pod.Spec.NodeSelector = map[string]string{"pool": "none"} })
		},
	} {
		t.Run(string(reason), func(t *testing.T) {
			play(t, withDetach, func(w *world) {
				w.plugDisk()
				w.do(func() { change(w) })
				w.cut("n1")
				w.wantStays(reason)
			})
		})
	}
}

// addOwnedPod gives db-1 a pod without a claim.
func (w *world) addOwnedPod(volumes ...v1.Volume) {
	pod := newPod("helper", "n1", "Pod")
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(w.pods["db-1"], v1.SchemeGroupVersion.WithKind("Pod"))}
	pod.Spec.Volumes, pod.Spec.Containers = volumes, []v1.Container{{Name: "helper"}}
	for _, v := range volumes {
		pod.Spec.Containers[0].VolumeMounts = append(pod.Spec.Containers[0].VolumeMounts, v1.VolumeMount{Name: v.Name, MountPath: "/" + v.Name})
	}
	w.api.Add(pod)
}

func TestOwnedPodWithoutVolumesKeepsNoPod(t *testing.T) {
	play(t, withDetach, func(w *world) {
		w.do(func() { w.addOwnedPod() })
		w.cut("n1")
		w.await("the owner runs elsewhere", 2*time.Minute, w.allRun)
	})
}

func TestStoragesOwnFailoverWorksBesideOurs(t *testing.T) {
	for name, s := range map[string]setup{"no fence": {noPower: true}, "a dead BMC": {}} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.each(w.unplug, "n1")
				w.run(time.Minute)
				w.do(func() {
					w.forceDelete("db-1")
					fakeapi.Delete[storagev1.VolumeAttachment](w.api, "", w.attachments["db-1"].Name)
				})
				w.await("the pod runs elsewhere", 5*time.Second, w.allRun)
				w.run(time.Minute)
				if w.finish(); w.successors != 1 {
					t.Errorf("%d pods were replaced", w.successors)
				}
			})
		})
	}
}

// n1 is fenced when n2 fails too, whose fence then gets no answer.
func TestRebootedNodeGivesTheStorageItsQuorumBack(t *testing.T) {
	for _, returns := range []string{"n1", "n2"} {
		t.Run(returns, func(t *testing.T) {
			s := withNetwork
			s.storageNodes, s.fixedPlacement = []string{"n1", "n2", "n3"}, true
			play(t, s, func(w *world) {
				w.each(w.shutDown, "n1")
				w.await("the pod runs elsewhere", 2*time.Minute, w.allRun)
				w.each(w.shutDown, "n2")
				if w.run(daemonEviction + time.Minute); w.evictions > 0 {
					t.Error("a daemon was deleted that no other node can run")
				}
				w.each(w.powerOn, returns)
				w.await("its daemon runs", 2*time.Minute, func() bool { return w.pods[daemonOf(returns)].Spec.NodeName == returns })
				w.await("all pods run", 5*time.Minute, w.allRun)
			})
		})
	}
}

func TestHoldKeepsItsTaintUnlessARebootedNodesDaemonWaits(t *testing.T) {
	s := withNetwork
	s.storageNodes, s.fixedPlacement = []string{"n1", "n2", "n3"}, true
	play(t, s, func(w *world) {
		want := func(daemonNode string) {
			w.run(2 * time.Minute)
			w.do(func() {
				if got := w.pods[daemonOf("n1")].Spec.NodeName; got != daemonNode || isSchedulable(w.nodes["n1"]) {
					t.Errorf("the daemon is on %q, and the taints are %v", got, w.nodes["n1"].Spec.Taints)
				}
			})
		}
		w.cut("n1")
		w.run(daemonEviction + time.Minute)
		w.each(w.reconnect, "n1")
		want("")
		w.each(w.shutDown, "n2", "n3") // so that the fence cannot be lifted
		w.each(w.reboot, "n1")
		want("n1")
	})
}

// n2 reboots while its fence has no answer, and the pod that opens its hold outlasts the move.
func TestOpenHoldGetsItsTaintBack(t *testing.T) {
	s := withNetwork
	s.storageNodes, s.fixedPlacement = []string{"n1", "n2", "n3"}, true
	play(t, s, func(w *world) {
		w.each(w.shutDown, "n1")
		w.await("the pod runs elsewhere", 2*time.Minute, w.allRun)
		w.each(w.shutDown, "n2")
		w.run(daemonEviction + time.Minute)
		w.do(func() {
			pod := newPod("tied", "", "ReplicaSet")
			pod.Spec.NodeSelector, pod.Status = map[string]string{v1.LabelHostname: "n2"}, v1.PodStatus{Phase: v1.PodPending}
			w.api.Add(pod)
		})
		w.each(w.powerOn, "n2")
		w.run(10 * time.Minute)
		w.do(func() { w.forceDelete("tied") })
		w.await("the held node takes no pods", time.Minute, func() bool { return !isSchedulable(w.nodes["n2"]) })
	})
}

func TestDetachDoesNotFreeTheNodeOfAnAttacherThatMayThaw(t *testing.T) {
	for name, c := range map[string]struct {
		leader string
		args   []string
		power  bool
		stays  bool
	}{
		"the leader freezes":        {leader: "n1", stays: true},
		"it compares without pause": {leader: "n1", args: []string{"--reconcile-sync=0"}, stays: true},
		"it never compares":         {leader: "n1", args: []string{"-reconcile-sync", neverReconciles}},
		"the standby freezes":       {leader: "n2"},
		"there is a power fence":    {leader: "n1", power: true},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{detachFence: true, noPower: !c.power, prepare: func(w *world) { w.placeAttacher(c.leader, c.args) }}, func(w *world) {
				w.run(time.Minute)
				if o := w.forecast("db-1").DeadNode; (o.Reason == string(move.AttacherMayThaw)) != c.stays {
					t.Errorf("the forecast is %+v", o)
				}
				w.cut("n1")
				w.run(30 * time.Second)
				w.do(func() { w.kill(time.Second) }) // the next leader has not seen which attacher led
				if w.run(90 * time.Second); !c.stays {
					w.await("the pod runs elsewhere", time.Minute, w.allRun)
				}
				w.each(w.reconnect, "n1")
				w.await("the pod runs", time.Minute, w.allRun)
				w.run(renewInterval)
			})
		})
	}
}

// A paused hypervisor freezes several nodes, and the attacher on n1 knows the volumes of all.
func TestFrozenAttacherKeepsThePodsOfOtherFailedNodes(t *testing.T) {
	for name, end := range map[string]func(*world, *machine){"it thaws": (*world).reconnect, "it is confirmed off": (*world).taintByHand} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{detachFence: true, noPower: true, prepare: func(w *world) { w.placeAttacher("n1", nil) }}, func(w *world) {
				w.run(time.Minute)
				w.cut("n1", "n3")
				w.run(2 * time.Minute)
				w.each(func(m *machine) { end(w, m) }, "n1")
				w.await("all pods run", 2*time.Minute, w.allRun)
				w.run(renewInterval) // the thawed attacher acts only now
			})
		})
	}
}

func TestDeletingItsPodDoesNotEndAFrozenAttacher(t *testing.T) {
	play(t, setup{detachFence: true, noPower: true, prepare: func(w *world) { w.placeAttacher("n1", nil) }}, func(w *world) {
		w.cut("n1")
		w.run(time.Minute)
		w.do(func() { w.forceDelete("attacher-n1") })
		w.wantStays(move.AttacherMayThaw)
	})
}

func TestDeadStandbyAttacherKeepsNoPodAfterALaterElection(t *testing.T) {
	play(t, setup{detachFence: true, noPower: true, fixedPlacement: true, prepare: func(w *world) { w.placeAttacher("n2", nil) }}, func(w *world) {
		w.run(time.Minute)
		w.cut("n1")
		w.await("the pod runs elsewhere", 2*time.Minute, w.allRun)
		w.do(func() { w.elect(w.machine("n2")) })
		w.cut("n3")
		w.await("the next pod runs elsewhere", 2*time.Minute, w.allRun)
	})
}

// Kubernetes evicts the owned pod after five minutes, and it has no grace period.
func TestPluggedDiskStillCountsOnceItsPodIsGone(t *testing.T) {
	play(t, withDetach, func(w *world) {
		w.plugDisk()
		w.do(func() {
			fakeapi.Edit(w.api, "", "db-plugged", func(pv *v1.PersistentVolume) {
				pv.Spec.AccessModes, pv.Spec.VolumeMode = []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}, new(v1.PersistentVolumeBlock)
			})
		})
		w.cut("n1")
		w.wantStays(move.FenceNotTrusted)
		w.do(func() { w.keepWorkloads("db-1") })
		w.wantStays(move.UnsafeVolume)
	})
}
