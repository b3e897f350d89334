package model

import (
	"fmt"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has users who scale, edit or delete a StatefulSet or a Deployment of one pod, and pods that own pods.

func (w *world) templateOf(workload string) *v1.Pod {
	all := w.allWorkloads()
	return all[slices.IndexFunc(all, func(pod *v1.Pod) bool { return pod.Name == workload })]
}

// scaleWorkload sets the replicas to 0 or 1.
func (w *world) scaleWorkload(workload string, replicas int32) {
	w.logf("workload %s is scaled to %d", workload, replicas)
	template := w.templateOf(workload)
	if owner := template.OwnerReferences[0]; owner.Kind == "StatefulSet" {
		fakeapi.Edit(w.api, template.Namespace, owner.Name, func(set *appsv1.StatefulSet) { set.Spec.Replicas = &replicas })
	} else {
		fakeapi.Edit(w.api, template.Namespace, owner.Name, func(set *appsv1.ReplicaSet) { set.Spec.Replicas = &replicas })
	}
	if w.unwanted[workload] = replicas == 0; replicas == 0 {
		w.terminatePodOf(workload)
	}
}

// deleteWorkload deletes a StatefulSet or a Deployment, and keeps its claim.
func (w *world) deleteWorkload(workload string) {
	w.logf("workload %s is deleted", workload)
	template := w.templateOf(workload)
	if owner := template.OwnerReferences[0]; owner.Kind == "StatefulSet" {
		fakeapi.Delete[appsv1.StatefulSet](w.api, template.Namespace, owner.Name)
	} else {
		fakeapi.Delete[appsv1.ReplicaSet](w.api, template.Namespace, owner.Name)
	}
	w.unwanted[workload] = true
	w.terminatePodOf(workload)
}

// rollOut gives a workload another image. A Deployment gets a new ReplicaSet for it. A StatefulSet replaces its pod
// only if that is Ready, and otherwise uses the image for the next one.
func (w *world) rollOut(workload string) {
	w.logf("workload %s gets another image", workload)
	template := w.templateOf(workload)
	template.Spec.Containers[0].Image = fmt.Sprint("image:", w.steps)
	owner := &template.OwnerReferences[0]
	if owner.Kind == "StatefulSet" {
		if pod := w.podOf(workload); pod != nil && looksReady(pod) {
			w.terminatePodOf(workload)
		}
		return
	}
	name := fmt.Sprint(workload, "-revision", w.steps)
	w.api.Add(&appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: template.Namespace, Name: name, UID: types.UID(name)},
		Spec:       appsv1.ReplicaSetSpec{Replicas: new(int32(0)), Template: v1.PodTemplateSpec{Spec: v1.PodSpec{Volumes: template.Spec.Volumes}}},
	})
	w.scaleWorkload(workload, 0)
	owner.Name, owner.UID = name, types.UID(name)
	w.scaleWorkload(workload, 1)
}

func (w *world) terminatePodOf(workload string) {
	if pod := w.podOf(workload); pod != nil {
		w.deleteGracefully(pod)
	}
}

// deleteGracefully is kubectl delete pod. The API server gives no grace period to a pod that has ended or has no node.
func (w *world) deleteGracefully(pod *v1.Pod) {
	if pod.Spec.NodeName == "" || wasShutDown(pod) {
		w.forceDelete(pod.Name)
	} else {
		w.endByOthers(pod, terminate)
	}
}

// addOwnedWorkload adds a workload whose pod belongs to the pod of a StatefulSet and runs on its node, as KubeVirt's pod for
// a hotplugged disk does. Its name must begin with "db-".
func (w *world) addOwnedWorkload(name, owner string) {
	template := newPodWithClaim(name, "", "Pod", name)
	template.OwnerReferences[0].APIVersion, template.OwnerReferences[0].Name = "v1", owner
	w.addClaim(name, blockDriver, v1.ReadWriteOnce)
	w.workloads = append(w.workloads, template)
}

// syncOwnedPod creates a pod once its owner runs. It is also the garbage collector, which deletes it after its owner.
func (w *world) syncOwnedPod(template *v1.Pod) {
	pod, owner := w.pods[template.Name], w.pods[template.OwnerReferences[0].Name]
	switch {
	case pod == nil:
		if owner != nil && owner.DeletionTimestamp == nil && saysReady(owner) {
			pod = template.DeepCopy()
			pod.Spec.NodeName, pod.OwnerReferences[0].UID, pod.CreationTimestamp = owner.Spec.NodeName, owner.UID, metav1.Now()
			setScheduled(pod)
			w.api.Add(pod)
		}
	case pod.DeletionTimestamp != nil:
	case owner == nil, !metav1.IsControlledBy(pod, owner):
		w.deleteGracefully(pod)
	}
}

func TestKubernetesAloneFollowsTheOwnersOfPods(t *testing.T) {
	play(t, setup{idle: true, prepare: func(w *world) { w.addDiskUser("db-app", "n2"); w.addOwnedWorkload("db-disk", "db-1") }}, func(w *world) {
		w.await("all pods run", time.Minute, w.allRun)
		w.do(func() {
			w.drain(w.machine("n1"))
			w.rollOut("db-app")
			w.scaleWorkload("db-3", 0)
			w.deleteWorkload("db-4")
		})
		w.run(time.Minute)
		w.await("the owned pod runs beside its owner", 0, func() bool { return w.worksOn("db-disk", w.writersOf("db-1")[0]) })
		w.await("the new image runs", 0, func() bool { return w.runsWell("db-app") && w.podOf("db-app").Spec.Containers[0].Image != "" })
		w.await("the unwanted volumes are detached", 0, func() bool { return w.attachments["db-3"] == nil && w.attachments["db-4"] == nil })
	})
}
