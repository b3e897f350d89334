package model

import (
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// This file has W13: after a fence, nothing that the node's old boot does reaches any volume.

// checkPublish runs when a node gets a volume. The storage gives it the lowest free LUN, which a fenced mount still uses.
func (w *world) checkPublish(m *machine, name string) {
	if len(m.fenced) > 0 && w.storage.fencesByUnpublish() && !w.lying {
		w.violated("%s gets volume %s, and writes to it through its fenced mount of %v", m.name, name, sets.List(m.fenced))
	}
}

// checkFencedMounts finds a mount that works again.
func (w *world) checkFencedMounts(m *machine) {
	for name := range m.fenced {
		if w.storage.admits(m, name) && !w.lying {
			w.violated("the fenced mount of %s on %s works again", name, m.name)
		}
	}
}

// checkOwnedPods runs when a pod is deleted by force. Its process also writes the volumes of the pods that it owns.
func (w *world) checkOwnedPods(owner *v1.Pod) {
	for _, pod := range w.podsOn(owner.Spec.NodeName) {
		if metav1.IsControlledBy(pod, owner) {
			w.checkForcedDeletion(pod)
		}
	}
}
