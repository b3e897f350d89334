package kube

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The components without which the API ends.
const (
	Etcd      = "etcd"
	APIServer = "kube-apiserver"
)

// ControlPlaneNamespaces are those in which ControlPlaneComponent finds pods.
var ControlPlaneNamespaces = []string{metav1.NamespaceSystem, "openshift-etcd", "openshift-kube-apiserver"}

// components are by the values that distributions give to a label of the static pod.
var components = map[string]string{Etcd: Etcd, "etcd-manager-main": Etcd, APIServer: APIServer, "openshift-kube-apiserver": APIServer}

// ControlPlaneComponent returns Etcd or APIServer for the static pod that runs it, and else "".
func ControlPlaneComponent(pod *v1.Pod) string {
	if !slices.Contains(ControlPlaneNamespaces, pod.Namespace) {
		return ""
	}
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind != "Node" {
		return ""
	}
	return cmp.Or(components[pod.Labels["component"]], components[pod.Labels["k8s-app"]], components[pod.Labels["app"]])
}
