package model

import (
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has Deployments, an operator that owns its pods, and disruption budgets.

const (
	// knownOperator has the name of its API group in its own, and unknownOperator does not.
	knownOperator   = "acme-controller"
	unknownOperator = "manager"
	// operatorStartsIn includes its leader election.
	operatorStartsIn = 15 * time.Second
)

// addDeployment adds a pod without data, which gets a successor as soon as it is being deleted.
func (w *world) addDeployment(name, node string) {
	pod := newPod(name, node, "ReplicaSet")
	pod.CreationTimestamp = metav1.NewTime(time.Now().Add(-time.Hour))
	w.deployments = append(w.deployments, pod.DeepCopy())
	w.api.Add(pod)
	w.readChanges()
}

// podOfDeployment returns the pod that has not ended and is not being deleted, or nil.
func (w *world) podOfDeployment(name string) *v1.Pod {
	for _, pod := range w.pods {
		belongs := len(pod.OwnerReferences) > 0 && pod.OwnerReferences[0].Name == name
		if pod.GenerateName != "" { // Its ReplicaSet has another name after a rollout.
			belongs = workloadOf(pod) == name
		}
		if belongs && pod.DeletionTimestamp == nil && !kube.Finished(pod) {
			return pod
		}
	}
	return nil
}

func (w *world) runDeployments() {
	for _, template := range w.deployments {
		if w.podOfDeployment(template.Name) != nil {
			continue
		}
		if node := w.findNode(template); node != "" {
			pod := template.DeepCopy()
			pod.Name, pod.Spec.NodeName, pod.CreationTimestamp = fmt.Sprint(pod.Name, "-", w.steps), node, metav1.Now()
			w.api.Add(pod)
			w.readChanges()
		}
	}
}

// editWorkload changes a pod and its successors.
func (w *world) editWorkload(name string, edit func(*v1.Pod)) {
	edit(w.workloads[slices.IndexFunc(w.workloads, func(pod *v1.Pod) bool { return pod.Name == name })])
	w.editPod(name, edit)
}

// handToOperator lets only a Deployment's pod on a node create the successors of a workload.
func (w *world) handToOperator(workload, operator, node string) {
	w.editWorkload(workload, func(pod *v1.Pod) {
		pod.OwnerReferences[0].APIVersion, pod.OwnerReferences[0].Kind = "databases.acme.io/v1", "Cluster"
	})
	if w.operator == "" {
		w.operator = operator
		w.addDeployment(operator, node)
	}
}

// hasController reports whether something would create a successor now.
func (w *world) hasController(workload *v1.Pod) bool {
	if workload.OwnerReferences[0].Kind != "Cluster" {
		return true
	}
	pod := w.podOfDeployment(w.operator)
	return pod != nil && w.machine(pod.Spec.NodeName).responds() && time.Since(pod.CreationTimestamp.Time) >= operatorStartsIn
}

// addBudget allows no eviction of a workload, as that of a single CloudNativePG instance does.
func (w *world) addBudget(workload string) {
	if fakeapi.Get[policyv1.PodDisruptionBudget](w.api, namespace, workload) != nil {
		return
	}
	labels := map[string]string{"app": workload}
	w.editWorkload(workload, func(pod *v1.Pod) { pod.Labels = labels })
	w.api.Add(&policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: workload},
		Spec:       policyv1.PodDisruptionBudgetSpec{MinAvailable: new(intstr.FromInt32(1)), Selector: &metav1.LabelSelector{MatchLabels: labels}},
		Status:     policyv1.PodDisruptionBudgetStatus{CurrentHealthy: 1, DesiredHealthy: 1, ExpectedPods: 1},
	})
}

// checkBudget is the API server's answer to an eviction. It asks no budget for a pod that does not run.
func (w *world) checkBudget(name string) error {
	pod := w.pods[name]
	if pod == nil || pod.Status.Phase == v1.PodPending || kube.Finished(pod) || pod.DeletionTimestamp != nil {
		return nil
	}
	if fakeapi.Get[policyv1.PodDisruptionBudget](w.api, namespace, name) == nil {
		return nil
	}

	w.deniedEvictions.Insert(pod.UID)
	return apierrors.NewTooManyRequests("Cannot evict pod as it would violate the pod's disruption budget.", 0)
}
