package catalog

import (
	"cmp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// NodeGroup is something that deletes a node when it fails.
type NodeGroup struct {
	Name string
	// TerminatesStopped is true if it removes a machine as soon as that is stopped, together with all its own disks.
	TerminatesStopped bool
}

// nodeGroups are recognized by a label or an annotation. An empty value matches any.
var nodeGroups = []struct {
	key, value string
	group      NodeGroup
}{
	{"karpenter.sh/nodepool", "", NodeGroup{"Karpenter", true}},
	{"karpenter.sh/provisioner-name", "", NodeGroup{"Karpenter", true}},
	{"eks.amazonaws.com/nodegroup", "", NodeGroup{"an EKS node group", true}},
	{"alpha.eksctl.io/nodegroup-name", "", NodeGroup{"an Auto Scaling group", true}},
	{"kops.k8s.io/instancegroup", "", NodeGroup{"a kOps instance group", true}},
	{"cloud.google.com/gke-nodepool", "", NodeGroup{"GKE", true}},
	{"kubernetes.azure.com/agentpool", "", NodeGroup{Name: "AKS"}},
	{"cluster.x-k8s.io/machine", "", NodeGroup{Name: "Cluster API"}},
	{"machine.openshift.io/machine", "", NodeGroup{Name: "OpenShift's Machine API"}},
	{"node.kubernetes.io/lifecycle", "spot", NodeGroup{Name: "a pool of spot instances"}},
	{"eks.amazonaws.com/capacityType", "spot", NodeGroup{Name: "a pool of spot instances"}},
}

// GroupOf returns zero for a node that shows no sign of one.
func GroupOf(node *v1.Node) NodeGroup {
	for _, g := range nodeGroups {
		if value := cmp.Or(node.Labels[g.key], node.Annotations[g.key]); value != "" && strings.EqualFold(value, cmp.Or(g.value, value)) {
			return g.group
		}
	}
	return NodeGroup{}
}

// spotLabels have the value "spot" on a Spot instance of EC2.
var spotLabels = []string{"karpenter.sh/capacity-type", "eks.amazonaws.com/capacityType", "node.kubernetes.io/lifecycle"}

// IsSpot reports whether a node's labels show a Spot instance of a fleet or a group, which EC2 cannot stop.
func IsSpot(node *v1.Node) bool {
	return slices.ContainsFunc(spotLabels, func(key string) bool { return strings.EqualFold(node.Labels[key], "spot") })
}
