package model

import (
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the condition Ready of pods: what a StatefulSet makes of it, the mark that ha-sidecar may put into it,
// and the kubelet that corrects that mark.

const (
	// markReason is the reason of a condition Ready that ha-sidecar has set to True.
	markReason = "MarkedByHASidecar"
	// statusSyncPeriod is how often a kubelet compares the status of its pods with that in the API server.
	statusSyncPeriod = 10 * time.Second
)

// looksReady reports whether the controllers of Kubernetes take a pod for Ready. They cannot recognize a mark.
func looksReady(pod *v1.Pod) bool { return podCondition(pod, v1.PodReady).Status == v1.ConditionTrue }

func isMarked(pod *v1.Pod) bool {
	return looksReady(pod) && podCondition(pod, v1.PodReady).Reason == markReason
}

// saysReady reports whether a pod is Ready by its kubelet's report. Judges use it, since a marked pod does not work.
func saysReady(pod *v1.Pod) bool { return looksReady(pod) && !isMarked(pod) }

// correctMark is a kubelet that writes its own view of a marked pod again.
func (w *world) correctMark(pod *v1.Pod) {
	if !isMarked(pod) || !w.isDue(statusSyncPeriod) {
		return
	}

	w.logf("the kubelet corrects the mark of pod %s", pod.Name)
	own := podCondition(pod, v1.ContainersReady)
	own.Type = v1.PodReady
	w.editPod(pod.Name, func(pod *v1.Pod) { setCondition(pod, own) })
}

// editSet changes the spec of the StatefulSet that has a workload as its member.
func (w *world) editSet(member string, edit func(*appsv1.StatefulSetSpec)) {
	template := w.templateOf(member)
	fakeapi.Edit(w.api, template.Namespace, template.OwnerReferences[0].Name, func(set *appsv1.StatefulSet) { edit(&set.Spec) })
	w.readChanges()
}

// membersAround returns the templates of the lower and of the higher ordinals of a workload's StatefulSet.
func (w *world) membersAround(template *v1.Pod) (lower, higher []*v1.Pod) {
	isPast := false
	for _, other := range w.workloads {
		switch {
		case other.OwnerReferences[0].UID != template.OwnerReferences[0].UID:
		case other.Name == template.Name:
			isPast = true
		case isPast:
			higher = append(higher, other)
		default:
			lower = append(lower, other)
		}
	}
	return lower, higher
}

// predecessorsAreReady is the policy OrderedReady: a StatefulSet replaces a pod only while all its pods with a lower
// ordinal are available. A new pod is Pending, so the set creates one at a time.
func (w *world) predecessorsAreReady(template *v1.Pod) bool {
	set := w.statefulSets[string(template.OwnerReferences[0].UID)]
	if set == nil || set.Spec.PodManagementPolicy == appsv1.ParallelPodManagement {
		return true
	}

	lower, _ := w.membersAround(template)
	return !slices.ContainsFunc(lower, func(member *v1.Pod) bool { return !isAvailable(w.pods[member.Name], set) })
}

// isAvailable reports whether a pod runs, is not being deleted, and has looked Ready for the set's minReadySeconds.
func isAvailable(pod *v1.Pod, set *appsv1.StatefulSet) bool {
	if !isAlive(pod) || pod.Status.Phase != v1.PodRunning || !looksReady(pod) {
		return false
	}

	minReady := time.Duration(set.Spec.MinReadySeconds) * time.Second
	return minReady == 0 || time.Since(podCondition(pod, v1.PodReady).LastTransitionTime.Time) > minReady
}

// checkMark runs for each change of a pod, before the world's view has that change.
func (w *world) checkMark(old, pod *v1.Pod) {
	if old == nil || isMarked(old) || !isMarked(pod) {
		return
	}

	w.logf("ha-sidecar marks pod %s as Ready", pod.Name)
	w.marks = append(w.marks, pod.Name)

	// The last second is for a change that the world has made at the instant of the request.
	unseenFor := w.lag["pods"] + w.lag["nodes"] + time.Second
	owner := metav1.GetControllerOf(pod)
	switch {
	case owner == nil || owner.Kind != "StatefulSet":
		w.violated("pod %s is marked, although it belongs to no StatefulSet", pod.Name)
	case !isAlive(pod) || pod.Status.Phase != v1.PodRunning:
		w.violated("pod %s is marked, although it does not run", pod.Name)
	case time.Since(w.machine(pod.Spec.NodeName).renewed) > monitorGrace+unseenFor:
		w.violated("pod %s is marked, although no kubelet would correct that", pod.Name)
	case !w.lacksLaterMember(pod, unseenFor):
		w.violated("pod %s is marked, although its StatefulSet lacks no later member that it once had", pod.Name)
	}
}

// lacksLaterMember reports whether a pod's StatefulSet has had a higher ordinal, and has to create it again. A
// successor that is younger than unseenFor does not count.
func (w *world) lacksLaterMember(pod *v1.Pod, unseenFor time.Duration) bool {
	_, higher := w.membersAround(pod)
	return slices.ContainsFunc(higher, func(template *v1.Pod) bool {
		if w.unwanted[template.Name] || w.lastUID[template.Name] == "" {
			return false
		}

		member := w.pods[template.Name]
		return member == nil || kube.Finished(member) || time.Since(member.CreationTimestamp.Time) <= unseenFor
	})
}

// stuckSet has a StatefulSet that lacks its last two members, and whose first one is not Ready.
func stuckSet(t *testing.T, minReadySeconds int32, scenario func(w *world, mark func(datedBack time.Duration))) {
	t.Helper()
	play(t, setup{idle: true, prepare: func(w *world) { w.addPeers("db-peers", "n0", "n1", "n2") }}, func(w *world) {
		w.do(func() {
			w.editSet("db-peers-0", func(spec *appsv1.StatefulSetSpec) { spec.MinReadySeconds = minReadySeconds })
			w.giveOwnFault("db-peers-0", failsReadiness)
			w.terminatePodOf("db-peers-1")
			w.terminatePodOf("db-peers-2")
		})
		w.run(time.Minute)
		w.await("a kubelet has just compared the statuses", statusSyncPeriod, func() bool { return w.isDue(statusSyncPeriod) })

		scenario(w, func(datedBack time.Duration) {
			mark := v1.PodCondition{Type: v1.PodReady, Status: v1.ConditionTrue, Reason: markReason, LastTransitionTime: metav1.NewTime(time.Now().Add(-datedBack))}
			w.do(func() { w.editPod("db-peers-0", func(pod *v1.Pod) { setCondition(pod, mark) }) })
		})
	})
}

func TestKubernetesAloneCreatesOneMemberAtATimeForAMark(t *testing.T) {
	stuckSet(t, 60, func(w *world, mark func(time.Duration)) {
		mark(0)
		w.run(5 * time.Second)
		w.await("the mark stands, and is no readiness", 0, func() bool { return isMarked(w.pods["db-peers-0"]) && !w.isReady("db-peers-0") })
		w.run(5 * time.Second)
		w.await("the mark has ended without a member", 0, func() bool { return !looksReady(w.pods["db-peers-0"]) && w.pods["db-peers-1"] == nil })

		mark(time.Minute)
		w.run(2 * time.Second)
		w.await("only the next member exists", 0, func() bool { return w.pods["db-peers-1"] != nil && w.pods["db-peers-2"] == nil })
	})
}

func TestKubernetesAloneCorrectsNoMarkWithoutAKubelet(t *testing.T) {
	stuckSet(t, 0, func(w *world, mark func(time.Duration)) {
		w.each(stopKubelet, "n0")
		mark(0)
		w.run(3 * statusSyncPeriod)
		w.await("the mark stands", 0, func() bool { return isMarked(w.pods["db-peers-0"]) })
	})
}
