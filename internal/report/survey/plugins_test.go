package survey

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestNodePluginThatDoesNotTolerateTheHoldIsFound(t *testing.T) {
	const kubelet, registry = "/var/lib/kubelet", "/var/lib/kubelet/plugins_registry/"
	usual := []string{kubelet, kubelet + "/plugins/" + driver + "/", registry}
	for name, tc := range map[string]struct {
		paths            []string
		tolerates        *v1.Toleration
		owner            string
		cluster, isFound bool
	}{
		"no toleration":           {paths: usual, isFound: true},
		"it tolerates all":        {paths: usual, tolerates: &v1.Toleration{Operator: v1.TolerationOpExists}},
		"it tolerates the hold":   {paths: usual, tolerates: &v1.Toleration{Key: volume.HoldKey(driver), Operator: v1.TolerationOpExists}},
		"only NoExecute":          {paths: usual, tolerates: &v1.Toleration{Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoExecute}, isFound: true},
		"no registration folder":  {paths: usual[:2], isFound: true},
		"a folder of its own":     {paths: []string{kubelet + "/csi-plugins/" + driver, registry}, isFound: true},
		"another driver":          {paths: []string{kubelet + "/plugins/other.example.com", registry}},
		"no DaemonSet":            {paths: usual, owner: "ReplicaSet"},
		"cluster, any driver":     {paths: []string{kubelet + "/plugins/other", registry}, cluster: true, isFound: true},
		"cluster, with volumes":   {paths: usual, cluster: true, isFound: true},
		"cluster, no volumes":     {paths: []string{kubelet + "/plugins/idle.example.com", registry}, cluster: true},
		"cluster, a log shipper":  {paths: []string{"/var/log", "/opt/plugins/log"}, cluster: true},
		"cluster, a driver's key": {paths: usual, cluster: true, tolerates: &v1.Toleration{Key: volume.HoldKey(driver), Operator: v1.TolerationOpExists}, isFound: true},
	} {
		run(t, name, func(t *testing.T, f *fixture) {
			for _, node := range []string{"n0", "n1"} {
				pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{
					Namespace: "csi", Name: node, OwnerReferences: []metav1.OwnerReference{{Kind: cmp.Or(tc.owner, "DaemonSet"), Name: "plugin", Controller: new(true)}},
				}}
				for i, path := range tc.paths {
					pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: fmt.Sprint(i), VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: path}}})
				}
				if pod.Spec.NodeName = node; tc.tolerates != nil {
					pod.Spec.Tolerations = []v1.Toleration{*tc.tolerates}
				}
				f.api.Add(pod)
			}
			f.api.Add(&storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: "idle.example.com"}})
			if tc.cluster {
				f.cfg.Drivers = volume.ClusterDrivers(nil, nil)
			}
			f.start()
			var advice []string
			if tc.isFound {
				advice = []string{"HoldNotTolerated add the toleration {key: " + volume.HoldKey(f.cfg.Drivers.Name()) + ", operator: Exists} to that DaemonSet"}
			}
			want(t, f.report(Query{}).Instance.Problems, func(p status.Problem) string { return p.Code + " " + p.Remedy }, advice...)
		})
	}
}

func TestPodThatOnlyOneNodeCanRunIsNamed(t *testing.T) {
	requiring := func(nodes ...string) *v1.Affinity {
		term := v1.NodeSelectorTerm{MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: nodes}}}
		return &v1.Affinity{NodeAffinity: &v1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{term}}}}
	}
	run(t, "daemons", func(t *testing.T, f *fixture) {
		for name, spec := range map[string]v1.PodSpec{
			"mon":      {NodeName: "n0", NodeSelector: map[string]string{v1.LabelHostname: "n0"}},
			"osd":      {Affinity: requiring("n1")},
			"mgr":      {Affinity: requiring("n0", "n1")},
			"tolerant": {Affinity: requiring("n1"), Tolerations: []v1.Toleration{{Key: volume.HoldKey(driver), Operator: v1.TolerationOpExists}}},
		} {
			owner := metav1.OwnerReference{Kind: "ReplicaSet", Controller: new(true)}
			f.api.Add(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "rook", Name: name, OwnerReferences: []metav1.OwnerReference{owner}}, Spec: spec})
		}
		fakeapi.Edit(f.api, "", "n1", func(n *v1.Node) { n.Spec.Taints = hold.WithTaint(n, driver) })
		f.start()
		named := func(p status.Problem) string { _, pods, _ := strings.Cut(p.Message, ": "); return p.Code + " " + pods }
		want(t, f.report(Query{}).Instance.Problems, named, "HoldNotTolerated rook/osd (n1)", "HoldNotTolerated rook/mon")
	})
}

// The API server limits neither the name in an owner reference nor the number of owners.
func TestProblemsFromPodsAreBounded(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		for i := range 2 * maxProblems {
			pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: fmt.Sprint("plugin-", i)}}
			pod.OwnerReferences = []metav1.OwnerReference{{Kind: "DaemonSet", Name: pod.Name + strings.Repeat("x", 10_000), Controller: new(true)}}
			for _, dir := range []string{"plugins_registry", driver} {
				pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: dir, VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/" + dir}}})
			}
			f.api.Add(pod)
		}
		f.annotate("typo", "Pod ha-sidecar.io/failovr=disabled")
		f.start()
		problems := f.report(Query{}).Instance.Problems
		if len(problems) != maxProblems+1 || len(problems[0].Message) > 1024 {
			t.Errorf("there are %d problems, of %d bytes", len(problems), len(fmt.Sprint(problems)))
		}
	})
}
