// Package kube holds what every controller needs of Kubernetes: clients by
// lane, shared informers with transforms, and small readings of objects.
package kube

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// taintShutdown is set by cloud-controller-manager on a node whose instance is shut down.
const taintShutdown = "node.cloudprovider.kubernetes.io/shutdown"

// NodeReady reports whether the node's Ready condition is True. A node without
// the condition is not ready.
func NodeReady(node *v1.Node) bool {
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == v1.NodeReady {
			return c.Status == v1.ConditionTrue
		}
	}
	return false
}

// PoweredOff returns the taint by which a user, or the cloud, reports that the machine of a
// node is off; empty if there is none. It counts only while the node is not Ready: a machine
// that starts again keeps its taints for a while.
func PoweredOff(node *v1.Node) string {
	for _, taint := range node.Spec.Taints {
		ours := taint.Key == v1.TaintNodeOutOfService && taint.Value == volume.OutOfServiceValue
		if (taint.Key == v1.TaintNodeOutOfService || taint.Key == taintShutdown) && !ours && !NodeReady(node) {
			return taint.Key
		}
	}
	return ""
}

// VolumeInUse reports whether the kubelet still names the volume in
// node.status.volumesInUse.
func VolumeInUse(node *v1.Node, name v1.UniqueVolumeName) bool {
	for _, inUse := range node.Status.VolumesInUse {
		if inUse == name {
			return true
		}
	}
	return false
}

// NodeReference is what events about a node are filed under, as the kubelet does.
func NodeReference(name string) *v1.ObjectReference {
	return &v1.ObjectReference{Kind: "Node", APIVersion: "v1", Name: name, UID: types.UID(name)}
}
