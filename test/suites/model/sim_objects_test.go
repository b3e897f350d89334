package model

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// The volume of a pod "db-..." is attached, and that of a pod "files-..." is not.
const filesDriver = "files.example.com"

// blockDriver has another name while a world with setup.driver plays.
var blockDriver = "block.example.com"

// hasDisks is false while a world with onlyNFS plays.
var hasDisks = true

func needsAttachment(name string) bool { return hasDisks && strings.HasPrefix(name, "db-") }

var toleratesAll = []v1.Toleration{{Operator: v1.TolerationOpExists}}

func (w *world) populate(nodes int) {
	w.api.Add(&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}})
	for _, name := range w.csiDrivers() {
		w.api.Add(&storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: storagev1.CSIDriverSpec{AttachRequired: new(name == blockDriver)}})
	}
	for i := range nodes {
		m := w.addMachine(time.Now().Add(-24 * time.Hour))
		w.addWorkload(fmt.Sprint("db-", i), m.name, blockDriver)
	}
	w.addWorkload("files-0", "n0", filesDriver)
	daemon := newPod("daemon", "n0", "DaemonSet")
	daemon.Spec.Tolerations = toleratesAll
	w.api.Add(newPod("web", "n0", "ReplicaSet"), daemon)
	for i := range w.otherPods {
		w.api.Add(newPod(fmt.Sprint("app-", i), "n0", "ReplicaSet"))
	}
	w.readChanges()
}

func (w *world) addMachine(registered time.Time) *machine {
	i := len(w.machines)
	m := &machine{
		name: fmt.Sprint("n", i), address: fmt.Sprint("192.0.2.", i+1), on: true, bootTime: 15 * time.Second, renewed: time.Now(),
		cords: max(1, w.cords), deadOutlets: sets.New[string](), runs: map[string]types.UID{}, broken: sets.New[string](),
		bridge: fmt.Sprint("198.51.100.", i+1), fenced: sets.New[string](), quick: w.quickKubelets,
		mounts: map[string]*mount{}, awaitsStorage: sets.New[string](), staleProbes: sets.New[types.UID](),
		scratchVolumes: map[string]string{}, stale: sets.New[types.UID](),
	}
	m.labels, m.providerID = w.roles.labelsOf(m.name), cmp.Or(w.platform, "test")+"://"+m.name
	w.machines = append(w.machines, m)
	node := newNode(m)
	node.CreationTimestamp = metav1.NewTime(registered)
	w.api.Add(node, newLease(m),
		&storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: m.name}, Spec: storagev1.CSINodeSpec{Drivers: w.pluginsOf(m)}})
	w.reportInterfaces(m)
	return m
}

func newLease(m *machine) *coordinationv1.Lease {
	return &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Namespace: v1.NamespaceNodeLease, Name: m.name},
		Spec:       coordinationv1.LeaseSpec{LeaseDurationSeconds: new(int32(4 * seconds(m.renewInterval())))},
	}
}

func newNode(m *machine) *v1.Node {
	return &v1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: m.name, Labels: m.labels, CreationTimestamp: metav1.Now()}, Spec: v1.NodeSpec{ProviderID: m.providerID},
		Status: v1.NodeStatus{
			NodeInfo: v1.NodeSystemInfo{BootID: m.bootID()}, Conditions: ready(v1.ConditionTrue),
			DaemonEndpoints: v1.NodeDaemonEndpoints{KubeletEndpoint: v1.DaemonEndpoint{Port: 10250}},
			Addresses:       []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: m.address}},
			Allocatable:     v1.ResourceList{v1.ResourcePods: resource.MustParse("110")},
		},
	}
}

func ready(status v1.ConditionStatus) []v1.NodeCondition {
	return []v1.NodeCondition{{Type: v1.NodeReady, Status: status, LastTransitionTime: metav1.Now()}}
}

func (w *world) setReady(name string, status v1.ConditionStatus) {
	w.editNode(name, func(node *v1.Node) { node.Status.Conditions = ready(status) })
}

func newPod(name, node, owner string) *v1.Pod {
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, CreationTimestamp: metav1.Now(), OwnerReferences: []metav1.OwnerReference{
			{APIVersion: "apps/v1", Kind: owner, Name: name, UID: types.UID("owner-" + name), Controller: new(true)},
		}},
		Spec: v1.PodSpec{NodeName: node, Containers: []v1.Container{{Name: "main"}}},
	}
	setScheduled(pod)
	setRunning(pod, true)
	return pod
}

func (w *world) editNode(name string, edit func(*v1.Node)) {
	if w.readChanges(); w.nodes[name] != nil {
		fakeapi.Edit(w.api, "", name, w.clockAhead.forNode(edit))
		w.readChanges()
	}
}

func (w *world) annotate(name, key, value string) {
	w.editNode(name, func(node *v1.Node) {
		if node.Annotations == nil {
			node.Annotations = map[string]string{}
		}
		if node.Annotations[key] = value; value == "" {
			delete(node.Annotations, key)
		}
	})
}

func (w *world) editPod(name string, edit func(*v1.Pod)) {
	w.readChanges()
	fakeapi.Edit(w.api, w.pods[name].Namespace, name, w.clockAhead.forPod(edit))
	w.readChanges()
}

// endByOthers deletes or fails a pod for a reason that ha-sidecar has no part in.
func (w *world) endByOthers(pod *v1.Pod, end func(*v1.Pod)) {
	if isAlive(pod) {
		w.endedByOthers.Insert(pod.UID)
	}
	w.editPod(pod.Name, end)
}

// findPod returns nil if the pod is gone.
func (w *world) findPod(uid types.UID) *v1.Pod {
	for _, pod := range w.pods {
		if pod.UID == uid {
			return pod
		}
	}
	return nil
}

// podsOn returns the pods of a node, sorted by name.
func (w *world) podsOn(node string) (pods []*v1.Pod) {
	for _, pod := range w.pods {
		if pod.Spec.NodeName == node {
			pods = append(pods, pod)
		}
	}
	slices.SortFunc(pods, func(a, b *v1.Pod) int { return strings.Compare(a.Name, b.Name) })
	return pods
}

func conditionOf(holds bool) v1.ConditionStatus {
	if holds {
		return v1.ConditionTrue
	}
	return v1.ConditionFalse
}

// podCondition is zero if the pod lacks the condition.
func podCondition(pod *v1.Pod, kind v1.PodConditionType) v1.PodCondition {
	for _, c := range pod.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return v1.PodCondition{}
}

func setCondition(pod *v1.Pod, c v1.PodCondition) {
	if c.LastTransitionTime.IsZero() {
		c.LastTransitionTime = metav1.Now()
		if old := podCondition(pod, c.Type); old.Status == c.Status && old.Reason != markReason {
			c.LastTransitionTime = old.LastTransitionTime
		}
	}
	others := slices.DeleteFunc(pod.Status.Conditions, func(other v1.PodCondition) bool { return other.Type == c.Type })
	pod.Status.Conditions = append(others, c)
}

// setScheduled gives a pod the status that it has before a kubelet has seen it.
func setScheduled(pod *v1.Pod) {
	pod.Status = v1.PodStatus{Phase: v1.PodPending}
	setCondition(pod, v1.PodCondition{Type: v1.PodScheduled, Status: v1.ConditionTrue})
}

// setWaiting is a kubelet that cannot mount a pod's volume yet.
func setWaiting(pod *v1.Pod) {
	pod.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "main", State: v1.ContainerState{Waiting: &v1.ContainerStateWaiting{Reason: "ContainerCreating"}}}}
	setCondition(pod, v1.PodCondition{Type: v1.PodReadyToStartContainers, Status: v1.ConditionFalse})
	setCondition(pod, v1.PodCondition{Type: v1.ContainersReady, Status: v1.ConditionFalse})
	setCondition(pod, v1.PodCondition{Type: v1.PodReady, Status: v1.ConditionFalse})
}

func setStopped(pod *v1.Pod) {
	pod.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "main", State: v1.ContainerState{Terminated: &v1.ContainerStateTerminated{FinishedAt: metav1.Now()}}}}
}

func setRunning(pod *v1.Pod, ready bool) {
	pod.Status.Phase = v1.PodRunning
	pod.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "main", Ready: ready, State: v1.ContainerState{Running: &v1.ContainerStateRunning{StartedAt: metav1.Now()}}}}
	setCondition(pod, v1.PodCondition{Type: v1.PodReadyToStartContainers, Status: v1.ConditionTrue})
	setCondition(pod, v1.PodCondition{Type: v1.ContainersReady, Status: conditionOf(ready)})
	setCondition(pod, v1.PodCondition{Type: v1.PodReady, Status: conditionOf(ready)})
}

// keepWorkloads removes all others.
func (w *world) keepWorkloads(names ...string) {
	var kept []*v1.Pod
	for _, pod := range w.workloads {
		if slices.Contains(names, pod.Name) {
			kept = append(kept, pod)
		} else {
			fakeapi.Delete[appsv1.StatefulSet](w.api, pod.Namespace, pod.Name)
			w.forceDelete(pod.Name)
		}
	}
	w.workloads = kept
}
