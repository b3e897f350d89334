package model

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// This file has the parts of Kubernetes that run only with setup.fullLifecycle. Other worlds delete the Nodes of
// machines that still write, where Kubernetes itself would start a second writer.

// orphanQuarantine is how long the garbage collector keeps the pods of a Node that no longer exists.
const orphanQuarantine = 40 * time.Second

func (w *world) runLifecycle(m *machine) {
	switch node := w.nodes[m.name]; {
	case !w.fullLifecycle:
	case node != nil:
		m.lastNode, m.lastNodeAt = node, time.Now()
		status := node.Status.Conditions[0].Status
		w.syncTaint(m, v1.TaintNodeNotReady, status == v1.ConditionFalse)
		w.syncTaint(m, v1.TaintNodeUnreachable, status == v1.ConditionUnknown)
		w.syncTaint(m, v1.TaintNodeUnschedulable, node.Spec.Unschedulable)
	case w.isDue(gcPeriod) && time.Since(m.lastNodeAt) > orphanQuarantine:
		w.collectOrphans(m)
	}
}

// syncTaint sets or removes one of the NoSchedule taints that Kubernetes derives from the state of a Node.
func (w *world) syncTaint(m *machine, key string, wanted bool) {
	taint := v1.Taint{Key: key, Effect: v1.TaintEffectNoSchedule}
	if !wanted {
		w.removeTaints(m.name, func(other v1.Taint) bool { return other == taint })
	} else if !slices.Contains(w.nodes[m.name].Spec.Taints, taint) {
		w.taintNode(m, taint)
	}
}

func (w *world) collectOrphans(m *machine) {
	for _, pod := range w.podsOn(m.name) {
		w.endByOthers(pod, func(pod *v1.Pod) {
			pod.Status.Phase = v1.PodFailed
			setCondition(pod, v1.PodCondition{Type: v1.DisruptionTarget, Status: v1.ConditionTrue, Reason: "DeletionByPodGC"})
		})
		w.forceDelete(pod.Name)
	}
}

// suspendsEvictions reports whether no node is Ready. The node lifecycle controller then evicts no pod.
func (w *world) suspendsEvictions() bool {
	for _, node := range w.nodes {
		if nodestate.Reported(node).Ready() {
			return false
		}
	}
	return w.fullLifecycle
}
