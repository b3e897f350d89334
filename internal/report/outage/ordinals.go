package outage

import (
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// LowerOrdinalDown returns the name of the pod that keeps a StatefulSet from recreating this one, or "".
func (t *Tracker) LowerOrdinalDown(pod *v1.Pod) string { return t.reader.LowerOrdinalDown(pod) }

// AwaitLowerOrdinal explains that a pod gets no successor until another pod of its StatefulSet is Ready.
func AwaitLowerOrdinal(namespace, lower string) move.Finding {
	name := namespace + "/" + lower
	return move.Finding{
		Reason: move.NoSuccessor, Remedy: "bring pod " + name + " back first",
		Detail: "its StatefulSet creates no successor until pod " + name + " is Ready (podManagementPolicy: OrderedReady)",
	}
}

// explainNoSuccessor explains why a pod that is gone has not been recreated.
func (t *Tracker) explainNoSuccessor(pod *v1.Pod) move.Finding {
	if lower := t.LowerOrdinalDown(pod); lower != "" {
		return AwaitLowerOrdinal(pod.Namespace, lower)
	}

	f := move.Finding{Reason: move.NoSuccessor, Detail: "the pod is gone, and " + describeOwner(pod) + " has created no successor"}
	if move.IsOwnedBy(pod, "Pod") {
		f.Remedy = "bring pod " + pod.Namespace + "/" + ownerOf(pod).Name + " back first"
	}
	return f
}
