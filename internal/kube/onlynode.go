package kube

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// OnlyNode returns the name or the host name of the one node to which a pod's spec ties it, or "".
func OnlyNode(pod *v1.Pod) string {
	return cmp.Or(pod.Spec.NodeSelector[v1.LabelHostname], requiredNode(pod.Spec.Affinity))
}

// requiredNode returns the node that every term names, or "".
func requiredNode(affinity *v1.Affinity) string {
	if affinity == nil || affinity.NodeAffinity == nil || affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return ""
	}
	names := sets.New[string]()
	for _, term := range affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		names.Insert(nodeOfTerm(term))
	}
	if len(names) != 1 {
		return ""
	}
	return sets.List(names)[0]
}

func nodeOfTerm(term v1.NodeSelectorTerm) string {
	for _, r := range slices.Concat(term.MatchExpressions, term.MatchFields) {
		namesNode := r.Key == v1.LabelHostname || r.Key == metav1.ObjectNameField
		if namesNode && r.Operator == v1.NodeSelectorOpIn && len(r.Values) == 1 {
			return r.Values[0]
		}
	}
	return ""
}
