package move

import (
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// IgnoresVeto reports whether a value of volume.AnnotationFenceVeto overrules the pods of its namespace.
func IgnoresVeto(value string) bool { return strings.EqualFold(strings.TrimSpace(value), "ignore") }

// MayVetoFence reports whether a pod's opt-out also keeps its whole node from being fenced. An administrator overrules
// that on the Namespace, which the namespace's own users cannot edit.
func (r Reader) MayVetoFence(pod *v1.Pod) bool {
	namespace := r.Namespace(pod.Namespace)
	return namespace == nil || !IgnoresVeto(namespace.Annotations[volume.AnnotationFenceVeto])
}

// VetoOf returns the opt-out by which a pod keeps its machine from being switched off, or zero.
func (r Reader) VetoOf(pod *v1.Pod) Objection {
	if kube.Finished(pod) || !r.MayVetoFence(pod) {
		return Objection{}
	}
	return CheckOwnScope(pod)
}
