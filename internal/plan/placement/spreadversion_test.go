package placement

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

func TestEmptySpreadSelectorCountsPodsFromKubernetes138On(t *testing.T) {
	for kubelets, want := range map[[2]string]int{{"v1.31.4", "v1.37.4+k3s1"}: 0, {"v1.37.4", "v1.38.0-eks-1"}: 1, {"v1.39.1", "v1.39.1"}: 1, {"v1.34.3", ""}: 1} {
		c := &Cluster{nodes: map[string]*v1.Node{}}
		for i, name := range []string{"n1", "n2"} {
			c.nodes[name] = &v1.Node{Status: v1.NodeStatus{NodeInfo: v1.NodeSystemInfo{KubeletVersion: kubelets[i]}}}
		}

		m := &member{g: &Group{c: c}, successor: &successor{podInfo: &podInfo{pod: &v1.Pod{}}}}
		if got := m.weight(&spread{pods: labels.Everything()}, &v1.Pod{}); got != want {
			t.Errorf("with the kubelets %q, a pod counts %d times", kubelets, got)
		}
	}
}
