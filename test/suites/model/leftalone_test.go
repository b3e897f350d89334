package model

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file checks the forecast for a pod that ha-sidecar would leave alone.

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
		"a toleration":     {withPod(func(pod *v1.Pod) { pod.Spec.Tolerations = staysForEver }), false, false},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, withFileUser(onlyDetach), func(w *world) {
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
