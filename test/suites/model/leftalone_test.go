package model

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the pods that ha-sidecar leaves alone: their forecast, and the second writer that Kubernetes may start.

func withFileUser(s setup) setup {
	s.prepare = func(w *world) { w.addFileUser("notes", "n4") }
	return s
}

// leftToKubernetes has a pod whose second writer ha-sidecar lacks the right to prevent.
func leftToKubernetes(s setup) setup {
	s.mayNotPatchPods = true
	return withFileUser(s)
}

func TestSecondWriterPagesBeforeItStartsAndWhileItRuns(t *testing.T) {
	for name, before := range map[string]func(*v1.Node){"without warning": func(*v1.Node) {}, "in maintenance": cordon} {
		t.Run(name, func(t *testing.T) {
			play(t, leftToKubernetes(onlyDetach), func(w *world) {
				w.do(func() { w.keepWorkloads("notes") })
				w.do(func() { w.editNode("n4", before) })
				w.run(time.Minute)

				w.each(stopKubelet, "n4")
				w.awaitPage(5 * time.Minute)
				w.await("one pod writes", 0, func() bool { return len(w.writersOf("notes")) == 1 })

				w.await("two pods write", 6*time.Minute, func() bool { return len(w.writersOf("notes")) == 2 })
				w.run(5 * time.Second)
				w.wantPageFor(10*time.Minute, func() {})
				w.wantMention(w.status().Instance.Outages, "SecondWriter", "scale the workload to zero")

				w.each(func(m *machine) { m.ailments = ailments{} }, "n4")
				w.await("one pod writes", time.Minute, w.allRun)
				w.run(3 * time.Minute)
				w.wantNoPageFor(time.Minute)
			})
		})
	}
}

func TestForceDeleteDoesNotEndThePageForASecondWriter(t *testing.T) {
	play(t, leftToKubernetes(onlyDetach), func(w *world) {
		w.do(func() { w.keepWorkloads("notes") })
		w.each(stopKubelet, "n4")
		w.await("two pods write", 8*time.Minute, func() bool { return len(w.writersOf("notes")) == 2 })
		w.run(time.Minute)

		w.do(func() {
			w.lying = true // The user causes the two writers here.
			w.forceDelete("notes-first")
		})
		w.wantPageFor(5*time.Minute, func() {})
	})
}

func TestSecondWriterBesideAStalledKubeletPages(t *testing.T) {
	play(t, withFileUser(onlyDetach), func(w *world) {
		w.do(func() { w.keepWorkloads("notes") })
		w.each(func(m *machine) {
			w.lying = true // The user's drain causes the two writers here.
			stallKubelet(m)
			w.editNode(m.name, cordon)
			w.deleteGracefully(w.pods["notes-first"])
		}, "n4")

		w.awaitPage(2*time.Minute + scrapeEvery)
		w.wantMention(w.outageOf("notes-first"), "SecondWriter")
	})
}

func TestNoRemedyPromisesThatAPauseKeepsAPodFromKubernetes(t *testing.T) {
	play(t, leftToKubernetes(setup{}), func(w *world) {
		w.do(func() {
			w.keepWorkloads("notes")
			w.editNode("n4", cordon)
		})
		w.each(stopKubelet, "n4")

		w.awaitPage(5 * time.Minute)
		w.wantMention(w.outageOf("notes-first"), "second writer", "a pause would not keep")
	})
}

func TestOldPodOnADeadNodeIsNotBlamedForALaterRollout(t *testing.T) {
	play(t, withFileUser(onlyDetach), func(w *world) {
		w.do(func() { w.keepWorkloads("notes") })
		w.each(w.shutDown, "n4")
		w.run(time.Hour)

		w.do(func() {
			w.slowMounts["notes"] = slowMount{stage: 20 * time.Second}
			w.rollOut("notes")
		})
		w.wantNoPageFor(2 * time.Minute)
	})
}

func TestForecastSaysWhetherKubernetesWouldStartASecondWriter(t *testing.T) {
	withMode := func(mode v1.PersistentVolumeAccessMode) func(*world) {
		return func(w *world) {
			modes := []v1.PersistentVolumeAccessMode{mode}
			fakeapi.Edit(w.api, "", "notes", func(pv *v1.PersistentVolume) { pv.Spec.AccessModes = modes })
			fakeapi.Edit(w.api, namespace, "notes", func(claim *v1.PersistentVolumeClaim) { claim.Spec.AccessModes = modes })
		}
	}
	withPod := func(edit func(*v1.Pod)) func(*world) {
		return func(w *world) { w.editPod(w.podOf("notes").Name, edit) }
	}
	staysForEver := []v1.Toleration{{Key: v1.TaintNodeUnreachable, Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoExecute}}
	for name, c := range map[string]struct {
		change                 func(*world)
		replaced, secondWriter bool
	}{
		"a Deployment":     {func(*world) {}, true, true},
		"a Job":            {withPod(func(pod *v1.Pod) { pod.OwnerReferences[0].Kind = "Job" }), true, true},
		"ReadWriteMany":    {withMode(v1.ReadWriteMany), true, false},
		"ReadWriteOncePod": {withMode(v1.ReadWriteOncePod), false, false},
		"a StatefulSet":    {withPod(func(pod *v1.Pod) { pod.OwnerReferences[0].Kind = "StatefulSet" }), false, false},
		"an in-tree volume": {func(w *world) {
			source := v1.PersistentVolumeSource{NFS: &v1.NFSVolumeSource{Server: "nas", Path: "/notes"}}
			fakeapi.Edit(w.api, "", "notes", func(pv *v1.PersistentVolume) { pv.Spec.PersistentVolumeSource = source })
		}, true, true},
		"an ephemeral disk too": {func(w *world) {
			pod := w.podOf("notes")
			owner := metav1.OwnerReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID, Controller: new(true)}
			claim := metav1.ObjectMeta{Namespace: namespace, Name: pod.Name + "-scratch", UID: "scratch", OwnerReferences: []metav1.OwnerReference{owner}}
			w.addBoundClaim(claim, "scratch", blockDriver, v1.ReadWriteOnce)
			w.editPod(pod.Name, func(pod *v1.Pod) {
				pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: "scratch", VolumeSource: v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}})
			})
		}, true, true},
		"a toleration": {withPod(func(pod *v1.Pod) { pod.Spec.Tolerations = staysForEver }), false, false},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, leftToKubernetes(onlyDetach), func(w *world) {
				var pod string
				w.do(func() {
					pod = w.podOf("notes").Name
					c.change(w)
				})
				w.run(time.Minute)

				got := w.forecast(pod).DeadNode
				if got.Replaced != c.replaced || got.SecondWriter != c.secondWriter || strings.Contains(got.Remedy, "ReadWriteOncePod") != c.secondWriter {
					t.Errorf("the forecast is %+v", got)
				}
			})
		})
	}
}

func TestRemedyForAMissingFenceNamesTheStorageClass(t *testing.T) {
	play(t, setup{noPower: true}, func(w *world) {
		w.do(func() { w.setClass("db-1", "gold") })
		w.run(time.Minute)

		if got := w.forecast("db-1").DeadNode; got.Result != status.Blocked || !strings.Contains(got.Remedy, "fence test` for StorageClass gold") {
			t.Errorf("the forecast is %+v", got)
		}
	})
}
