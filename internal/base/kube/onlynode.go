package kube

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// OnlyNode returns the name or the host name of the one node to which a pod's spec or one of its volumes ties it, or "".
func OnlyNode(pod *v1.Pod, volumes ...*v1.PersistentVolume) string {
	name := pod.Spec.NodeSelector[v1.LabelHostname]
	if affinity := pod.Spec.Affinity; affinity != nil && affinity.NodeAffinity != nil {
		name = cmp.Or(name, requiredNode(affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution))
	}
	for _, pv := range volumes {
		if pv != nil && pv.Spec.NodeAffinity != nil {
			name = cmp.Or(name, requiredNode(pv.Spec.NodeAffinity.Required))
		}
	}
	return name
}

// requiredNode returns the node that every term names, or "".
func requiredNode(selector *v1.NodeSelector) string {
	if selector == nil {
		return ""
	}
	names := sets.New[string]()
	for _, term := range selector.NodeSelectorTerms {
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
