package fencetest

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/addonsfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

var rbd = &v1.CSIPersistentVolumeSource{
	Driver: "rbd", VolumeAttributes: map[string]string{"clusterID": "one"}, ControllerExpandSecretRef: &v1.SecretReference{Name: "admin"},
}

func (w *world) startWriter(t *testing.T) {
	go w.acknowledgeFences(t)
	wantError(t, w.createRecord(t.Context(), namespace), "")
	w.kind, w.record.Node, w.record.Volume = classfence.Network, "n1", "scratch"
	w.api.Add(w.newPod(testpod.Writer, &v1.Node{}))
	w.editNode(func(n *v1.Node) { n.Status.VolumesInUse = []v1.UniqueVolumeName{"scratch"} })
}

func (w *world) wantBlocked(t *testing.T, want string) {
	t.Helper()
	list, err := w.dynamic.Resource(addonsfence.Fences).List(t.Context(), metav1.ListOptions{})
	wantError(t, err, "")
	var got []string
	for _, o := range list.Items {
		cidrs, _, _ := unstructured.NestedStringSlice(o.Object, "spec", "cidrs")
		got = append(got, cidrs...)
	}
	if strings.Join(got, " ") != want {
		t.Fatalf("blocked: %v, want %q", got, want)
	}
}

func TestNetworkFenceCutsOffOnlyTheWriter(t *testing.T) {
	node := func(edit func(*v1.Node)) func(*world) { return func(w *world) { w.editNode(edit) } }
	flag := func(value string) func(*world) {
		return func(w *world) { w.installed.Container.Args = []string{"--fence-addresses=" + value} }
	}
	pod := func(owner string, source v1.VolumeSource) func(*world) {
		return func(w *world) {
			w.api.Add(&v1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "p", OwnerReferences: []metav1.OwnerReference{{Kind: owner, Controller: new(true)}}},
				Spec:       v1.PodSpec{NodeName: "n1", Volumes: []v1.Volume{{VolumeSource: source}}},
			})
		}
	}
	for _, c := range []struct {
		change           func(*world)
		refusal, blocked string
	}{
		{pod("DaemonSet", v1.VolumeSource{}), "", "10.0.0.1/32"},
		{flag("n1=10.9.0.1"), "", "10.0.0.1/32 10.9.0.1/32"},
		{func(w *world) { w.report("n1", "10.244.1.1", "172.17.0.1"); w.report("n2", "172.17.0.1") }, "", "10.0.0.1/32 10.244.1.1/32"},
		{flag("n1=10.0.0.0/24"), "node n2 has the address", ""},
		{pod("ReplicaSet", v1.VolumeSource{}), "pod shop/p", ""},
		{pod("DaemonSet", v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{}}), "pod shop/p", ""},
		{node(func(n *v1.Node) { n.Spec.Unschedulable = false }), "not cordoned", ""},
		{node(func(n *v1.Node) { n.Status.VolumesInUse = append(n.Status.VolumesInUse, "other") }), "uses volume other", ""},
		{node(func(n *v1.Node) { n.Annotations = map[string]string{volume.NetworkFenceKey("cephfs"): "{}"} }), "has fenced", ""},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.startWriter(t)
			c.change(w)
			wantError(t, w.setNetworkFence(t.Context(), rbd), c.refusal)
			w.wantBlocked(t, c.blocked)
		})
	}
}

func TestNetworkFenceOfAKilledTestIsLiftedOnceThatIsSafe(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.startWriter(t)
		wantError(t, w.setNetworkFence(t.Context(), rbd), "")
		wantError(t, w.nextRun().cleanUpEarlier(t.Context()), "volumesInUse")
		w.editNode(func(n *v1.Node) { n.Status.VolumesInUse, n.Status.Conditions[0].Status = nil, v1.ConditionUnknown })
		wantError(t, w.nextRun().cleanUpEarlier(t.Context()), "does not respond")
		w.editNode(func(n *v1.Node) { n.Status.Conditions[0].Status = v1.ConditionTrue })
		other := addonsfence.New(w.dynamic, "other")
		wantError(t, other.Fence(t.Context(), *w.record.Network), "")
		wantError(t, w.nextRun().cleanUpEarlier(t.Context()), "of another owner")
		wantError(t, other.Unfence(t.Context(), *w.record.Network), "")
		w.wantBlocked(t, "10.0.0.1/32")
		wantError(t, w.nextRun().cleanUpEarlier(t.Context()), "")
		w.wantBlocked(t, "")
	})
}
