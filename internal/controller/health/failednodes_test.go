package health

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestFenceBetweenTwoChecksIsRemembered(t *testing.T) {
	for name, fence := range map[string]func(*v1.Node){
		"taint":   func(n *v1.Node) { n.Spec.Taints = []v1.Taint{{Key: v1.TaintNodeOutOfService}} },
		"power":   func(n *v1.Node) { n.Annotations = map[string]string{"ha-sidecar.io/power-fence": "{}"} },
		"network": func(n *v1.Node) { n.Annotations = map[string]string{volume.NetworkFenceKey(driver): "{}"} },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, []runtime.Object{
				newPV("pv", "vol"), newClaim("pv"), newPod("p", "n1", "pv"),
				newPV("leftover", "other"), newVA("leftover", "n1"), newLease("n1", t0), nodeWith("n1", v1.ConditionTrue),
			}, func(r *fixture) {
				r.sleep(time.Second)
				fakeapi.Edit(r.client, "", "n1", fence)
				r.flush()
				r.must(r.client.CoreV1().Pods("default").Delete(r.ctx, "p", metav1.DeleteOptions{}))
				fakeapi.Edit(r.client, "", "n1", func(n *v1.Node) { n.Annotations, n.Spec.Taints = nil, nil })
				r.waitIntervals(3)
				for _, pv := range []string{"pv", "leftover"} {
					if got := r.failedNodes(pv); got != "n1" {
						t.Errorf("failed nodes of %s: %q", pv, got)
					}
				}
			})
		})
	}
}

// afterAFence is what a new leader finds, however much later: another volume has left n1, and a pod fails to mount
// there. The volume "near" is of the same storage cluster, and "far" is not.
func afterAFence(more ...runtime.Object) []runtime.Object {
	moved, far, pod := newPV("moved", "moved"), newPV("far", "far"), waitingPod("p", "pv")
	moved.Annotations = map[string]string{AnnotationFailedNodes: "n1"}
	far.Spec.CSI.VolumeAttributes = map[string]string{volume.ClusterParameter: "far"}
	return append(more, moved, far, newClaim("far"), newPV("near", "near"), newClaim("near"), newPV("pv", "vol"), newClaim("pv"),
		pod, newVA("pv", "n1"), newLease("n1", t0), nodeWith("n1", v1.ConditionTrue), failedMount(pod, "a", mountError, 0, 2*time.Minute))
}

func runningPod(pv string) *v1.Pod {
	pod := newPod("running", "n1", pv)
	pod.Status.ContainerStatuses = []v1.ContainerStatus{{State: v1.ContainerState{Running: &v1.ContainerStateRunning{}}}}
	return pod
}

func (r *fixture) wantUnmountableOn(want string) {
	r.t.Helper()
	if got := fakeapi.Get[v1.PersistentVolume](r.client, "", "pv").Annotations["ha-sidecar.io/unmountable-on"]; got != want {
		r.t.Errorf("unmountable on %q, want %q", got, want)
	}
}

func TestAnyVolumeThatCannotMountOnAFencedNodeIsAReport(t *testing.T) {
	for name, tc := range map[string]struct {
		beside []runtime.Object
		blamed string
	}{
		"the node is empty":               {nil, "n1"},
		"it uses another storage cluster": {[]runtime.Object{runningPod("far")}, "n1"},
		"a pod ran before the reboot":     {[]runtime.Object{newPod("old", "n1", "near")}, "n1"},
		"the storage works there":         {[]runtime.Object{runningPod("near")}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, afterAFence(tc.beside...), func(r *fixture) {
				r.waitIntervals(4)
				r.wantVerdicts(confirmedOnN1)
				r.wantUnmountableOn(tc.blamed)
				if got := r.failedNodes("pv"); got != tc.blamed {
					t.Errorf("failed on %q, want %q", got, tc.blamed)
				}
			})
		})
	}
}

func TestNodeThatCannotMountIsRecordedUntilItsStorageWorks(t *testing.T) {
	run(t, nil, afterAFence(), func(r *fixture) {
		r.waitIntervals(3)
		r.wantEvents("The node cannot mount PersistentVolume pv", "(MountFails)")
		r.must(r.client.CoreV1().Pods("default").Delete(r.ctx, "p", metav1.DeleteOptions{}))
		r.waitIntervals(3)
		r.wantVerdicts(suspectOnN1)
		r.wantUnmountableOn("n1")
		r.client.Add(runningPod("near"))
		r.waitIntervals(2)
		r.wantUnmountableOn("")
	})
}

func TestMountThatSucceedsOnAFencedNodeEndsItsReport(t *testing.T) {
	run(t, nil, afterAFence(), func(r *fixture) {
		r.waitIntervals(2)
		r.wantVerdicts(confirmedOnN1)
		r.setPod(newPod("p", "n1", "pv"))
		r.waitIntervals(3)
		r.wantVerdicts()
		r.wantUnmountableOn("")
	})
}

func TestFenceForAnotherDriverCountsOnlyInTheSameStorageCluster(t *testing.T) {
	for cluster, blamed := range map[string]string{"": "", "elsewhere": "", "here": "n1"} {
		t.Run(cluster, func(t *testing.T) {
			objects := afterAFence()
			for _, object := range objects {
				switch pv, _ := object.(*v1.PersistentVolume); {
				case pv == nil:
				case pv.Name == "moved":
					pv.Spec.CSI.Driver = "other.example.com"
					pv.Spec.CSI.VolumeAttributes = map[string]string{volume.ClusterParameter: cluster}
				case pv.Name == "pv" && cluster != "":
					pv.Spec.CSI.VolumeAttributes = map[string]string{volume.ClusterParameter: "here"}
				}
			}

			run(t, nil, objects, func(r *fixture) {
				r.waitIntervals(4)
				r.wantUnmountableOn(blamed)
			})
		})
	}
}
