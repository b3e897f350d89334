package drain

import (
	"errors"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// addShare gives running pods one ReadWriteOnce claim on NFS.
func (w *world) addShare(pods ...string) {
	modes := []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
	w.api.Add(
		&v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "files"}, Spec: v1.PersistentVolumeClaimSpec{VolumeName: "files", AccessModes: modes}},
		&v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "files"}, Spec: v1.PersistentVolumeSpec{
			AccessModes: modes, ClaimRef: &v1.ObjectReference{Namespace: "shop", Name: "files"},
			PersistentVolumeSource: v1.PersistentVolumeSource{NFS: &v1.NFSVolumeSource{Server: "nas", Path: "/files"}},
		}})

	for _, name := range pods {
		fakeapi.Edit(w.api, "shop", name, func(pod *v1.Pod) {
			pod.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "files"}}}}
			pod.Spec.Containers = []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "data"}}}}
			setReady(pod)
		})
	}
}

func TestReplicaOnAShareHasStoppedBeforeItsEviction(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.addShare("web")
		w.keepUntil("web", time.Now().Add(time.Minute))
		hasDeadline := func() bool {
			pod := fakeapi.Get[v1.Pod](w.api, "shop", "web")
			return pod != nil && move.HasStopDeadline(pod)
		}

		done := make(chan error, 1)
		go func() { done <- w.While(t.Context(), "n1", doNothing) }()

		time.Sleep(59 * time.Second)
		if hasDeadline() {
			t.Error("the pod is stopped against its budget")
		}

		time.Sleep(time.Minute)
		if !hasDeadline() {
			t.Fatal("the pod was evicted while it ran, or has no deadline")
		}

		fakeapi.Edit(w.api, "shop", "web", func(pod *v1.Pod) { pod.Status = v1.PodStatus{Phase: v1.PodFailed} })
		successor := newPod("web-2", "ReplicaSet", "web")
		successor.Spec.NodeName = "n2"
		setReady(successor)
		w.api.Add(successor)

		if err := <-done; err != nil || w.pods() > 0 {
			t.Errorf("%v, and %d pods are left", err, w.pods())
		}
	})
}

func TestNodeWithTwoReplicasOnOneShareIsLeftAlone(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.addShare("web", "db")

		if err := w.While(t.Context(), "n1", doNothing); !errors.Is(err, ErrLoss) || w.pods() != 2 {
			t.Errorf("%v, and %d pods are left", err, w.pods())
		}
	})
}
