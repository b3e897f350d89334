package placement

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/names"
)

// two nodes: "db" leaves n0, and "web" runs on n1.
func two() (w *world, db, web *v1.Pod, n1 *v1.Node) {
	w = &world{
		namespaces: []*v1.Namespace{{ObjectMeta: metav1.ObjectMeta{Name: "a"}}},
		drivers:    []*storagev1.CSIDriver{{ObjectMeta: metav1.ObjectMeta{Name: driver}}},
	}
	for _, name := range []string{"n0", "n1"} {
		w.nodes = append(w.nodes, &v1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{v1.LabelHostname: name, v1.LabelTopologyZone: "zone-" + name}},
			Status: v1.NodeStatus{DeclaredFeatures: []string{feature}, Allocatable: v1.ResourceList{
				v1.ResourcePods: resource.MustParse("10"), v1.ResourceCPU: resource.MustParse("2"),
			}},
		})
		w.csiNodes = append(w.csiNodes, &storagev1.CSINode{
			ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: driver, NodeID: name}}},
		})
	}
	for i, name := range []string{"db", "web"} {
		w.pods = append(w.pods, &v1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: name, UID: types.UID(name), Labels: map[string]string{"app": name}},
			Spec:       v1.PodSpec{NodeName: w.nodes[i].Name, Containers: []v1.Container{{Name: "main"}}, Affinity: &v1.Affinity{}},
		})
	}
	db, web = w.pods[0], w.pods[1]
	db.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	w.volumes = []*v1.PersistentVolume{{ObjectMeta: metav1.ObjectMeta{Name: "pv", Labels: map[string]string{}}}}
	w.volumes[0].Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: "h"}
	w.claims = []*v1.PersistentVolumeClaim{{
		ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "data", Annotations: map[string]string{"pv.kubernetes.io/bind-completed": "yes"}},
		Spec:       v1.PersistentVolumeClaimSpec{VolumeName: "pv"},
	}}
	return w, db, web, w.nodes[1]
}

// Each scheduler filter alone keeps a pod off a node, in both implementations.
func TestEachFilter(t *testing.T) {
	ctx := t.Context()
	scheduler := newScheduler(ctx, t)
	apart := func(app string) *v1.PodAntiAffinity {
		return &v1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []v1.PodAffinityTerm{{
			TopologyKey: v1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}},
		}}}
	}
	for _, tc := range []struct {
		name, plugin string
		change       func(w *world, db, web *v1.Pod, n1 *v1.Node)
	}{
		{"nothing", "", func(*world, *v1.Pod, *v1.Pod, *v1.Node) {}},
		{"cordoned", names.NodeUnschedulable, func(_ *world, _, _ *v1.Pod, n1 *v1.Node) { n1.Spec.Unschedulable = true }},
		{"taint", names.TaintToleration, func(_ *world, _, _ *v1.Pod, n1 *v1.Node) {
			n1.Spec.Taints = []v1.Taint{{Key: "k", Effect: v1.TaintEffectNoSchedule}}
		}},
		{"node selector", names.NodeAffinity, func(_ *world, db, _ *v1.Pod, _ *v1.Node) { db.Spec.NodeSelector = map[string]string{"disk": "fast"} }},
		{"host port", names.NodePorts, func(_ *world, db, web *v1.Pod, _ *v1.Node) {
			db.Spec.Containers[0].Ports = []v1.ContainerPort{{HostPort: 80, HostIP: "10.0.0.1"}}
			web.Spec.Containers[0].Ports = []v1.ContainerPort{{HostPort: 80}}
		}},
		{"cpu", names.NodeResourcesFit, func(_ *world, db, web *v1.Pod, _ *v1.Node) {
			db.Spec.Containers[0].Resources.Requests = v1.ResourceList{v1.ResourceCPU: resource.MustParse("1500m")}
			web.Spec.Overhead = v1.ResourceList{v1.ResourceCPU: resource.MustParse("501m")}
		}},
		{"claim for one pod", names.VolumeRestrictions, func(w *world, db, web *v1.Pod, _ *v1.Node) {
			w.claims[0].Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteOncePod}
			web.Spec.Volumes = db.Spec.Volumes
		}},
		{"volume limit", names.NodeVolumeLimits, func(w *world, _, _ *v1.Pod, _ *v1.Node) {
			w.csiNodes[1].Spec.Drivers[0].Allocatable = &storagev1.VolumeNodeResources{Count: new(int32(0))}
		}},
		{"volume affinity", names.VolumeBinding, func(w *world, _, _ *v1.Pod, _ *v1.Node) {
			w.volumes[0].Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
				MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{"n0"}}},
			}}}}
		}},
		{"volume zone", names.VolumeZone, func(w *world, _, _ *v1.Pod, _ *v1.Node) { w.volumes[0].Labels[v1.LabelTopologyZone] = "zone-n0" }},
		{"spread", names.PodTopologySpread, func(_ *world, db, web *v1.Pod, _ *v1.Node) {
			web.Labels["app"] = "db"
			db.Spec.TopologySpreadConstraints = []v1.TopologySpreadConstraint{{
				MaxSkew: 1, TopologyKey: v1.LabelHostname, WhenUnsatisfiable: v1.DoNotSchedule, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}},
			}}
		}},
		{"anti-affinity", names.InterPodAffinity, func(_ *world, db, _ *v1.Pod, _ *v1.Node) { db.Spec.Affinity.PodAntiAffinity = apart("web") }},
		{"anti-affinity of the other", names.InterPodAffinity, func(_ *world, _, web *v1.Pod, _ *v1.Node) { web.Spec.Affinity.PodAntiAffinity = apart("db") }},
		{"feature of the kubelet", names.NodeDeclaredFeatures, func(_ *world, db, _ *v1.Pod, n1 *v1.Node) {
			db.Spec.HostNetwork, db.Spec.HostUsers, n1.Status.DeclaredFeatures = true, new(false), nil
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w, db, web, n1 := two()
			tc.change(w, db, web, n1)
			if err := scheduler.fill(w); err != nil {
				t.Fatal(err)
			}
			status := scheduler.filter(ctx, w.nodes, []*v1.Pod{web}, w.successor(db), n1.Name)
			by := "" // A successful status is nil and has no plugin.
			if !status.IsSuccess() {
				by = status.Plugin()
			}
			if by != tc.plugin {
				t.Errorf("the scheduler: %v, want plugin %q", status, tc.plugin)
			}
			if why := w.ours().Group([]*v1.Pod{db}, nil).Misfit(n1.Name); (why == "") != (tc.plugin == "") {
				t.Errorf("Misfit() = %q", why)
			}
		})
	}
}
