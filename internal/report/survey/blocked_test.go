package survey

import (
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func codeAndWarning(p status.Problem) string { return fmt.Sprint(p.Code, " ", p.Warning) }

func TestNodeThatCannotMountIsAProblem(t *testing.T) {
	run(t, "until it is cordoned", func(t *testing.T, f *fixture) {
		f.addPod("moved-0", "n0", func(_ *v1.Pod, pv *v1.PersistentVolume) {
			pv.Status.Phase, pv.Annotations = v1.VolumeBound, map[string]string{"ha-sidecar.io/unmountable-on": "gone,n1"}
		})
		f.start()
		want(t, f.report(Query{}).Instance.Problems, codeAndWarning, "NodeCannotMount false")
		fakeapi.Edit(f.api, "", "n1", func(n *v1.Node) { n.Spec.Unschedulable = true })
		want(t, f.report(Query{}).Instance.Problems, codeAndWarning, "NodeCannotMount true")
	})
}

func TestDriverThatBlocksNodesIsAWarning(t *testing.T) {
	warning := []string{"DriverBlocksNodes true"}
	for args, problems := range map[string][]string{
		"--type=rbd --enable-fencing=true":        warning,
		"-enable-fencing":                         warning,
		"--enable-fencing --enable-fencing=false": nil,
		"--enable-fencing-later":                  nil,
	} {
		run(t, args, func(t *testing.T, f *fixture) {
			f.api.Add(&v1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: "ceph", Name: "plugin"},
				Spec:       v1.PodSpec{Containers: []v1.Container{{Args: strings.Fields(args)}}},
			})
			f.cfg.Drivers = volume.ClusterDrivers(nil, nil)
			f.build(kubecache.NewInformers)()
			advance(retryInterval)
			want(t, f.report(Query{}).Instance.Problems, codeAndWarning, problems...)
		})
	}
}
