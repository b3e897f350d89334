package controlplane

import (
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
)

// A node is written as its roles, "down", and its pods: +COMPONENT is Ready, and -COMPONENT is not. The first has failed.
func TestEachRoleOfTheControlPlaneCountsApart(t *testing.T) {
	const kubeadm = "control-plane +etcd +kube-apiserver"
	for name, tc := range map[string]struct {
		nodes []string
		want  string
	}{
		"three healthy members":             {nodes: []string{kubeadm, kubeadm, kubeadm}},
		"its own pods are not Ready":        {nodes: []string{"control-plane -etcd -kube-apiserver", kubeadm, kubeadm}},
		"another etcd is not Ready":         {[]string{kubeadm, kubeadm, "control-plane -etcd +kube-apiserver"}, "pod etcd-n2 is not Ready"},
		"another etcd is missing":           {[]string{kubeadm, kubeadm, "control-plane +kube-apiserver"}, "node n2 has no pod"},
		"another API server is not Ready":   {[]string{kubeadm, kubeadm, "control-plane +etcd -kube-apiserver"}, "pod kube-apiserver-n2"},
		"another node is down":              {[]string{kubeadm, kubeadm, kubeadm + " down"}, "node n2 is not Ready"},
		"etcd outside of pods":              {nodes: []string{"control-plane +kube-apiserver", "control-plane +kube-apiserver", "control-plane +kube-apiserver"}},
		"two nodes that may run etcd":       {[]string{"control-plane", "control-plane"}, "etcd needs at least 3"},
		"the only etcd of three nodes":      {[]string{"etcd", "control-plane", "control-plane"}, "etcd needs at least 3"},
		"the only API server of four nodes": {[]string{"controlplane", "etcd", "etcd", "etcd"}, "kube-apiserver needs at least 2"},
		"one of two API servers":            {nodes: []string{"control-plane", "control-plane", "etcd"}},
		"a member without a label":          {[]string{"+etcd", "control-plane", "control-plane", "control-plane"}, "etcd needs at least 3"},
		"a worker":                          {nodes: []string{"worker", "control-plane -etcd"}},
	} {
		var nodes []*v1.Node
		var pods []*v1.Pod
		down := map[*v1.Node]bool{}
		for i, words := range tc.nodes {
			node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("n", i)}}
			nodes = append(nodes, node)
			for word := range strings.FieldsSeq(words) {
				if status, isPod := map[byte]v1.ConditionStatus{'+': v1.ConditionTrue, '-': v1.ConditionFalse}[word[0]]; isPod {
					pods = append(pods, cachedStaticPod(word[1:], node.Name, status))
				} else if word == "down" {
					down[node] = true
				} else {
					metav1.SetMetaDataLabel(&node.ObjectMeta, "node-role.kubernetes.io/"+word, "")
				}
			}
		}
		if got := Find(nodes, pods, func(node *v1.Node) bool { return !down[node] }).WhyNeeded("n0"); (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%s: obstacle %q, want %q", name, got, tc.want)
		}
	}
}

func TestMembersAreFoundByTheLabelsOfEachDistribution(t *testing.T) {
	for label, isMember := range map[string]bool{
		"node.kubernetes.io/microk8s-controlplane=microk8s-controlplane": true,
		"node.kubernetes.io/microk8s-worker=microk8s-worker":             false,
		"node.k0sproject.io/role=control-plane":                          true,
		"k8sd.io/role=control-plane":                                     true,
		"k8sd.io/role=worker":                                            false,
		"node-role.kubernetes.io/controlplane=true":                      true, // RKE
		"node-role.kubernetes.io/etcd=true":                              true, // RKE, RKE2 and k3s
		"node-role.kubernetes.io/control-plane=":                         true, // kubeadm and Talos
	} {
		key, value, _ := strings.Cut(label, "=")
		var nodes []*v1.Node
		for _, name := range []string{"n0", "n1", "off"} {
			nodes = append(nodes, &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{key: value}}})
		}
		isUp := func(node *v1.Node) bool { return node.Name != "off" }

		for situation, cluster := range map[string][]*v1.Node{"the only node": nodes[:1], "one of three is off": nodes} {
			if why := Find(cluster, nil, isUp).WhyNeeded("n0"); (why != "") != isMember {
				t.Errorf("%s, %s: obstacle %q", label, situation, why)
			}
		}
	}
}

func cachedStaticPod(component, node string, ready v1.ConditionStatus) *v1.Pod {
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: component + "-" + node, Labels: map[string]string{"component": component}},
		Spec:       v1.PodSpec{NodeName: node}, Status: v1.PodStatus{Conditions: []v1.PodCondition{{Type: v1.PodReady, Status: ready}}},
	}
	_, _ = kubecache.Trim(pod) // it trims in place, and does not fail for a pod
	return pod
}
