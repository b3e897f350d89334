package model

import (
	"fmt"
	"slices"
	"time"

	"github.com/go-logr/logr"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	schedulinghelpers "k8s.io/component-helpers/scheduling/corev1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// This file has the scheduler, and an autoscaler that adds a node only for a pod that is Pending.

const (
	autoscaledLabel = "karpenter.sh/nodepool"
	scaleUpTakes    = time.Minute
)

var toleratesNoSchedule = []v1.Toleration{{Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoSchedule}}

func isSchedulable(node *v1.Node) bool { return fits(&v1.Pod{}, node) }

// fits reads the Ready condition as the taint that Kubernetes derives from it.
func fits(pod *v1.Pod, node *v1.Node) bool {
	if node == nil || !labels.SelectorFromSet(pod.Spec.NodeSelector).Matches(labels.Set(node.Labels)) {
		return false
	}
	taints := slices.Clone(node.Spec.Taints)
	if !nodestate.Reported(node).Ready() || node.Spec.Unschedulable {
		taints = append(taints, v1.Taint{Key: v1.TaintNodeUnreachable, Effect: v1.TaintEffectNoSchedule})
	}
	return !slices.ContainsFunc(taints, func(taint v1.Taint) bool {
		return !schedulinghelpers.TolerationsTolerateTaint(logr.Discard(), pod.Spec.Tolerations, &taint, true)
	})
}

// findNode returns "" if no node fits. A pod with tolerations prefers its first node, which has its image.
func (w *world) findNode(template *v1.Pod) string {
	if hasOwnTolerations(template) && fits(template, w.nodes[template.Spec.NodeName]) {
		return template.Spec.NodeName
	}
	if node := w.findNodeWithoutPeer(template); node != "" {
		return node
	}
	for i := range w.machines {
		at := (w.steps + i) % len(w.machines)
		if w.fixedPlacement {
			at = len(w.machines) - 1 - i
		}
		if name := w.machines[at].name; fits(template, w.nodes[name]) {
			return name
		}
	}
	return ""
}

// createSuccessor creates a pod again. Only one with a node selector is created while no node fits.
func (w *world) createSuccessor(template *v1.Pod) {
	pod := template.DeepCopy()
	pod.Spec.NodeName, pod.CreationTimestamp = w.findNode(template), metav1.Now()
	if pod.GenerateName != "" {
		pod.Name = fmt.Sprint(pod.GenerateName, w.steps)
	}
	setScheduled(pod)
	if pod.Spec.NodeName == "" {
		if len(pod.Spec.NodeSelector) == 0 {
			return
		}
		setCondition(pod, v1.PodCondition{Type: v1.PodScheduled, Status: v1.ConditionFalse, Reason: v1.PodReasonUnschedulable})
	}
	w.api.Add(pod)
	w.successors++

	if w.passingFaults[template.Name].endsWithItsPod {
		w.endOwnFault(template.Name)
	}
}

// schedule binds the pod of a workload that had no node.
func (w *world) schedule(template, pod *v1.Pod) {
	first := w.machine(template.Spec.NodeName)
	if node := w.findNode(template); node != "" {
		w.editPod(pod.Name, func(pod *v1.Pod) { pod.Spec.NodeName = node; setScheduled(pod) })
	} else if first.labels[autoscaledLabel] != "" && time.Since(pod.CreationTimestamp.Time) >= scaleUpTakes {
		w.logf("the autoscaler adds a node like %s", first.name)
		w.setLabels(w.addMachine(time.Now()), first.labels)
	}
}

func (w *world) setLabels(m *machine, more map[string]string) {
	m.labels = labels.Merge(m.labels, more)
	w.editNode(m.name, func(node *v1.Node) { node.Labels = m.labels })
}

// confineToZone makes a machine the only one in its zone, and keeps its first pod there.
func (w *world) confineToZone(m *machine) {
	zone := map[string]string{v1.LabelTopologyZone: "zone-of-" + m.name}
	w.setLabels(m, zone)
	w.editWorkload(firstPodOf(m.name), func(pod *v1.Pod) { pod.Spec.NodeSelector = zone })
}

func (w *world) autoscale(m *machine) { w.setLabels(m, map[string]string{autoscaledLabel: "default"}) }
