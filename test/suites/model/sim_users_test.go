package model

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func cordon(node *v1.Node) { node.Spec.Unschedulable = true }

func (w *world) stopFencing() {
	w.api.Add(&v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: powerfence.StopConfigMap}})
}

// tolerate keeps Kubernetes from removing the pod without attachments, so that only hacontroller does.
func (w *world) tolerate() {
	w.editPod("files-0", func(pod *v1.Pod) { pod.Spec.Tolerations = toleratesAll })
}

// drain cordons a node, and evicts its pods. Its machine is the user's until uncordon.
func (w *world) drain(m *machine) {
	w.logf("%s is drained", m.name)
	m.inMaintenance = true
	w.editNode(m.name, cordon)
	for _, pod := range w.podsToDrain(m) {
		w.endByOthers(pod, terminate)
	}
}

// podsToDrain are those that kubectl drain waits for. It does not wait for their volumes.
func (w *world) podsToDrain(m *machine) []*v1.Pod {
	return slices.DeleteFunc(w.podsOn(m.name), func(pod *v1.Pod) bool { return kube.IsMirror(pod) || pod.OwnerReferences[0].Kind == "DaemonSet" })
}

// maintain drains a node, and goes on as soon as its pods are gone.
func (w *world) maintain(m *machine, then func(*world, *machine)) {
	w.drain(m)
	m.afterDrain = then
}

func (w *world) runUser(m *machine) {
	if then := m.afterDrain; then != nil && len(w.podsToDrain(m)) == 0 {
		m.afterDrain = nil
		then(w, m)
	}
}

// reboot restarts a machine. Its BMC reads on throughout.
func (w *world) reboot(m *machine) {
	w.powerOff(m)
	w.powerOn(m)
}

// shutDown switches a machine off for repair.
func (w *world) shutDown(m *machine) {
	w.powerOff(m)
	m.leftToUser = true
}

// park pauses a node, and switches its machine off.
func (w *world) park(m *machine) {
	w.annotate(m.name, volume.AnnotationPaused, "spare")
	w.shutDown(m)
}

// uncordon ends the maintenance of a machine.
func (w *world) uncordon(m *machine) {
	w.logf("%s is uncordoned", m.name)
	m.inMaintenance, m.afterDrain = false, nil
	w.powerOn(m)
	w.editNode(m.name, func(node *v1.Node) {
		node.Spec.Unschedulable = false
		delete(node.Annotations, volume.AnnotationPaused)
	})
}

var usersTaint = v1.Taint{Key: v1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: v1.TaintEffectNoExecute}

// taintByHand is a user who follows Kubernetes' documentation: the machine is switched off first.
func (w *world) taintByHand(m *machine) {
	w.shutDown(m)
	w.editNode(m.name, func(node *v1.Node) {
		node.Spec.Taints = append(slices.DeleteFunc(node.Spec.Taints, isOutOfService), usersTaint)
	})
}

func (w *world) removeTaints(name string, which func(v1.Taint) bool) {
	if node := w.nodes[name]; node != nil && slices.ContainsFunc(node.Spec.Taints, which) {
		w.editNode(name, func(node *v1.Node) { node.Spec.Taints = slices.DeleteFunc(node.Spec.Taints, which) })
	}
}

func isUsersTaint(taint v1.Taint) bool {
	return isOutOfService(taint) && !nodestate.IsFenceTaint(taint)
}

func (w *world) deleteNode(m *machine) {
	m.leftToUser = true
	w.logf("node %s is deleted", m.name)
	fakeapi.Delete[v1.Node](w.api, "", m.name)
	w.readChanges()
}

// removeNode deletes a Node if it exists, and the Lease that it owns.
func (w *world) removeNode(m *machine) {
	if w.nodes[m.name] != nil {
		w.editNode(m.name, func(node *v1.Node) { node.Finalizers = nil })
		w.deleteLease(m)
	}
	if w.nodes[m.name] != nil {
		w.deleteNode(m)
	}
}

func (w *world) taintNode(m *machine, taint v1.Taint) {
	w.editNode(m.name, func(node *v1.Node) { node.Spec.Taints = append(node.Spec.Taints, taint) })
}
