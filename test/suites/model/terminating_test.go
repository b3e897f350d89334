package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func markDeleted(meta *metav1.ObjectMeta) {
	meta.Finalizers = []string{"example.com/protection"}
	meta.DeletionTimestamp = new(metav1.Now())
}

func TestPodWhoseVolumeIsBeingDeletedStays(t *testing.T) {
	deleteVolume := func(w *world) {
		fakeapi.Edit(w.api, "", "db-1", func(pv *v1.PersistentVolume) { markDeleted(&pv.ObjectMeta) })
	}
	deleteClaim := func(w *world) {
		fakeapi.Edit(w.api, namespace, "db-1", func(claim *v1.PersistentVolumeClaim) { markDeleted(&claim.ObjectMeta) })
	}

	for name, tc := range map[string]struct {
		fence  string
		remove func(*world)
		fail   func(*machine)
	}{
		"the volume, and a storage fence": {"detach", deleteVolume, isolate},
		"the volume, and the power fence": {"power", deleteVolume, isolate},
		"the volume, and a lost path":     {"detach", deleteVolume, breakMount},
		"the claim":                       {"detach", deleteClaim, isolate},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, withEachFence[tc.fence], func(w *world) {
				w.do(func() { tc.remove(w) })
				w.run(time.Minute)
				w.wantMention(w.forecast("db-1").DeadNode, "VolumeTerminating")

				w.each(tc.fail, "n1")
				w.run(3 * time.Minute)
				w.wantNothingStopped()
				w.wantMention(w.status().Instance.Outages, "is being deleted", "Pages:true")
			})
		})
	}
}

func TestMachineStaysOnForANeighbourWhoseVolumeIsBeingDeleted(t *testing.T) {
	play(t, withEachFence["power"], func(w *world) {
		w.do(func() {
			w.addWorkload("db-neighbour", "n1", blockDriver)
			fakeapi.Edit(w.api, "", "db-1", func(pv *v1.PersistentVolume) { markDeleted(&pv.ObjectMeta) })
		})
		w.run(time.Minute)
		w.wantMention(w.forecast("db-neighbour").DeadNode, "is being deleted")

		w.each(isolate, "n1")
		w.run(3 * time.Minute)
		w.wantNothingStopped()

		w.await("the neighbour moves once Kubernetes has evicted both", 4*time.Minute, func() bool { return w.runsWell("db-neighbour") })
	})
}
