package move

import (
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
)

// By default, a StatefulSet recreates a pod only while all its pods with a lower ordinal are Ready. If one of those is
// unready because it needs the failed pod, as a member of a quorum does, a deletion would keep both down for good.

const (
	// probesShowWithin is how long the readiness probes of the other members may take to show that their quorum is lost.
	// With Kubernetes' defaults they take 30 s.
	probesShowWithin = time.Minute
	// slowFenceAfter is the time after which a fence counts as slow. A default probe can turn a pod unready in that time.
	slowFenceAfter = 30 * time.Second
	// failureShowsWithin is how much later than a pod's peers ha-sidecar may learn of its failure.
	failureShowsWithin = 3 * time.Minute
)

// Replica is a pod's place in its StatefulSet.
type Replica struct {
	Set     types.UID
	Ordinal int
}

// ReplicaOf returns a pod's place in its StatefulSet. It is zero for other pods.
func ReplicaOf(pod *v1.Pod) Replica {
	if !IsOwnedBy(pod, "StatefulSet") {
		return Replica{}
	}

	owner := metav1.GetControllerOfNoCopy(pod)
	ordinal, err := strconv.Atoi(strings.TrimPrefix(pod.Name, owner.Name+"-"))
	if err != nil {
		return Replica{}
	}
	return Replica{Set: owner.UID, Ordinal: ordinal}
}

// ordinalsOf returns the ordinals that a StatefulSet wants, from first up to but excluding end.
func ordinalsOf(set *appsv1.StatefulSet) (first, end int) {
	first = int(ptr.Deref(set.Spec.Ordinals, appsv1.StatefulSetOrdinals{}).Start)
	return first, first + int(ptr.Deref(set.Spec.Replicas, 1))
}

func memberName(set *appsv1.StatefulSet, ordinal int) types.NamespacedName {
	return types.NamespacedName{Namespace: set.Namespace, Name: set.Name + "-" + strconv.Itoa(ordinal)}
}

// WantsMember reports whether a StatefulSet should have a pod with the ordinal of this one.
func WantsMember(set *appsv1.StatefulSet, pod *v1.Pod) bool {
	first, end := ordinalsOf(set)
	ordinal := ReplicaOf(pod).Ordinal
	return set.DeletionTimestamp == nil && first <= ordinal && ordinal < end
}

// MissingMembers returns a placeholder for each pod that a StatefulSet wants and lacks, as far as it has had them.
func (r Reader) MissingMembers(set *appsv1.StatefulSet) (missing []*v1.Pod) {
	first, end := ordinalsOf(set)
	for ordinal := first; ordinal < end; ordinal++ {
		name := memberName(set, ordinal)
		if r.Pod(name) != nil {
			continue
		}

		pod := Placeholder(name, set.Spec.Template, metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("StatefulSet")))
		hasOwnClaim := false
		for _, template := range set.Spec.VolumeClaimTemplates {
			claim := template.Name + "-" + name.Name
			hasOwnClaim = hasOwnClaim || r.Claim(types.NamespacedName{Namespace: name.Namespace, Name: claim}) != nil

			// The StatefulSet replaces a volume of the same name, which some operators put there.
			pod.Spec.Volumes = slices.DeleteFunc(pod.Spec.Volumes, func(vol v1.Volume) bool { return vol.Name == template.Name })
			source := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
			pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: template.Name, VolumeSource: source})
		}

		if hasOwnClaim || len(set.Spec.VolumeClaimTemplates) == 0 {
			missing = append(missing, pod)
		}

		// Nothing shows that the set has ever come further. So a huge number of replicas costs nothing.
		if !hasOwnClaim {
			break
		}
	}
	return missing
}

// Placeholder stands for a pod that its owner has not created.
func Placeholder(name types.NamespacedName, template v1.PodTemplateSpec, owner *metav1.OwnerReference) *v1.Pod {
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: name.Namespace, Name: name.Name, Labels: template.Labels, Annotations: template.Annotations,
			OwnerReferences: []metav1.OwnerReference{*owner},
		},
		Spec: v1.PodSpec{Volumes: slices.Clone(template.Spec.Volumes)},
	}
}

// orderedSetOf returns a pod's StatefulSet if that has the policy OrderedReady, or nil.
func (r Reader) orderedSetOf(pod *v1.Pod) *appsv1.StatefulSet {
	name := StatefulSetOf(pod)
	if name.Name == "" {
		return nil
	}
	if set := r.StatefulSet(name); set != nil && set.Spec.PodManagementPolicy == appsv1.OrderedReadyPodManagement {
		return set
	}
	return nil
}

// WaitsForLowerOrdinals reports whether a pod's StatefulSet recreates it only once the pods before it are Ready.
func (r Reader) WaitsForLowerOrdinals(pod *v1.Pod) bool { return r.orderedSetOf(pod) != nil }

// isScaledAway reports whether a pod's StatefulSet no longer wants its ordinal.
func (r Reader) isScaledAway(pod *v1.Pod) bool {
	if !IsOwnedBy(pod, "StatefulSet") {
		return false
	}
	set := r.StatefulSet(StatefulSetOf(pod))
	if set == nil {
		return false
	}

	_, end := ordinalsOf(set)
	return ReplicaOf(pod).Ordinal >= end
}

// LowerOrdinalDown returns the name of the pod that keeps a StatefulSet from recreating this one, or "". With the
// policy OrderedReady, that is the first pod with a lower ordinal that is missing or not Ready.
func (r Reader) LowerOrdinalDown(pod *v1.Pod) string {
	set := r.orderedSetOf(pod)
	if set == nil {
		return ""
	}

	first, _ := ordinalsOf(set)
	for ordinal, own := first, ReplicaOf(pod).Ordinal; ordinal < own; ordinal++ {
		name := memberName(set, ordinal)
		if lower := r.Pod(name); lower == nil || lower.DeletionTimestamp != nil || kube.Finished(lower) || !IsReady(lower) {
			return name.Name
		}
	}
	return ""
}

// CheckOrdinals keeps a failed pod whose deletion could leave its StatefulSet unable to restart. It returns zero for any
// other pod.
func (r Reader) CheckOrdinals(pod *v1.Pod, failure Failure) Finding {
	// Our caches have the Ready condition only of pods with a claim.
	isKept := pod.DeletionTimestamp == nil && !kube.Finished(pod) && len(kube.ClaimNames(pod)) > 0
	set := r.orderedSetOf(pod)
	if !isKept || set == nil || failure.ConfirmedAt.IsZero() {
		return Finding{}
	}

	// The first ordinal waits for no other. If it is replaced too, all volumes are freed at once, so that the waits do
	// not add up.
	first, _ := ordinalsOf(set)
	firstMember := r.Pod(memberName(set, first))
	if failure.replacesWith(pod, firstMember) {
		return Finding{}
	}

	for ordinal, own := first, ReplicaOf(pod).Ordinal; ordinal < own; ordinal++ {
		lower := r.Pod(memberName(set, ordinal))
		if failure.replacesWith(pod, lower) {
			break
		}
		if !IsReady(lower) {
			return failure.awaitLowerOrdinal(pod, lower)
		}
	}

	return r.awaitProbes(set, pod, failure)
}

// awaitProbes keeps a pod while the probes of the first ordinal may yet show that its StatefulSet has lost a quorum,
// before the pod has a successor.
func (r Reader) awaitProbes(set *appsv1.StatefulSet, pod *v1.Pod, failure Failure) Finding {
	first, end := ordinalsOf(set)
	if 2*r.countWorking(set, pod, failure) > end-first {
		return Finding{}
	}

	until := failure.ConfirmedAt.Add(probesShowWithin)
	f := Finding{Reason: NoSuccessor, Remedy: "if node " + pod.Spec.NodeName + " has failed, repair the node; with podManagementPolicy: Parallel, no pod waits for another"}
	risk := ". If that makes pod " + memberName(set, first).String() + " unready, the StatefulSet would create no successor"

	switch {
	case failure.MayStillRun:
		// Pods that still run keep the quorum, so no probe can show that the fence would end it.
		f.Detail = "pod " + PodName(pod) + " stays until Kubernetes evicts it, because it may still run, and a fence would leave at least half of its StatefulSet down" + risk
	case failure.Now.Before(until):
		f.Until = until
		f.Detail = "pod " + PodName(pod) + " stays until " + text.Time(until) + ", because at least half of its StatefulSet is down" + risk
	case failure.slowFence() != "":
		// A fence is never taken back, so the pod would be deleted even if the quorum were lost while it takes its time.
		slow := "the fence of volume " + failure.slowFence()
		f.Detail = "pod " + PodName(pod) + " stays until " + slow + " has ended or Kubernetes evicts the pod, because its own fence may be as slow, and at least half of its StatefulSet is down" + risk
		f.Remedy = "find out why " + slow + " does not end: read the events of that volume's pods, and the log of its driver"
	default:
		return Finding{}
	}
	return f
}

// slowFence returns the PersistentVolume whose fence on the failed node is slow, or "".
func (f Failure) slowFence() string {
	if f.OldestFence == nil {
		return ""
	}
	if pv, began := f.OldestFence(); f.Now.Sub(began) >= slowFenceAfter {
		return pv
	}
	return ""
}

// replacesWith reports whether another member of a failed pod's StatefulSet, which may be nil, gets a successor too.
func (f Failure) replacesWith(pod, member *v1.Pod) bool {
	if member == nil || member.DeletionTimestamp != nil || kube.Finished(member) {
		return true
	}
	return member.Spec.NodeName == pod.Spec.NodeName || !f.IsUp(member.Spec.NodeName)
}

// awaitLowerOrdinal keeps a pod for a lower ordinal that is not Ready on a working node.
func (f Failure) awaitLowerOrdinal(pod, lower *v1.Pod) Finding {
	// A new leader times each failure from its own start, so the pod's Ready condition may show an earlier time.
	failedAt := f.Since
	if !IsReady(pod) {
		failedAt = Earlier(failedAt, ReadyChangedAt(pod))
	}

	// A pod that was unready long before the failure has a fault of its own, which may last for days.
	if !WaitsForMounts(lower) && failedAt.Sub(ReadyChangedAt(lower)) > failureShowsWithin {
		return Finding{}
	}

	return Finding{
		Reason: NoSuccessor,
		Detail: "the StatefulSet would create no successor of pod " + PodName(pod) + " until pod " + PodName(lower) + " is Ready (podManagementPolicy: OrderedReady)",
		Remedy: "bring pod " + PodName(lower) + " back first; if it waits for its peers, repair node " + pod.Spec.NodeName + ", and leave these pods as they are",
	}
}

// countWorking counts the members of a StatefulSet that work without a failed pod and its node, up to a majority.
func (r Reader) countWorking(set *appsv1.StatefulSet, pod *v1.Pod, failure Failure) (working int) {
	first, end := ordinalsOf(set)
	for ordinal := first; ordinal < end && 2*working <= end-first; ordinal++ {
		member := r.Pod(memberName(set, ordinal))

		// Only existing pods are counted through, because a user can ask for any number of replicas.
		if member == nil && r.Pod(memberName(set, ordinal+1)) == nil {
			break
		}
		if failure.replacesWith(pod, member) || !IsReady(member) {
			continue
		}
		if failure.HasLostVolume == nil || !failure.HasLostVolume(member) {
			working++
		}
	}
	return working
}
