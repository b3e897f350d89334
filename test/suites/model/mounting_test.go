package model

import (
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// mountRetryAfter returns how long after its first attempt the kubelet tries a mount that has failed so many times. The
// pause begins at 500 ms and doubles up to 122 s, as in Kubernetes' package exponentialbackoff.
func mountRetryAfter(failures int32) (total time.Duration) {
	pause := 500 * time.Millisecond
	for range failures {
		total += pause
		pause = min(2*pause, 122*time.Second)
	}
	return total
}

// failMount writes the kubelet's event for a failed mount.
func (w *world) failMount(pod *v1.Pod, cause string) {
	if podCondition(pod, v1.ContainersReady).Status != v1.ConditionFalse {
		w.editPod(pod.Name, setWaiting)
	}
	name := "mount-" + string(pod.UID)
	switch event := fakeapi.Get[v1.Event](w.api, namespace, name); {
	case event == nil:
		w.api.Add(&v1.Event{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, InvolvedObject: v1.ObjectReference{UID: pod.UID}, Reason: "FailedMount",
			Message:        fmt.Sprintf("MountVolume.MountDevice failed for volume %q : %s", pod.Spec.Volumes[0].PersistentVolumeClaim.ClaimName, cause),
			FirstTimestamp: metav1.Now(), LastTimestamp: metav1.Now(), Count: 1,
		})
	case time.Since(event.FirstTimestamp.Time) >= mountRetryAfter(event.Count):
		fakeapi.Edit(w.api, namespace, name, func(e *v1.Event) { e.LastTimestamp, e.Count = metav1.Now(), e.Count+1 })
	}
}
