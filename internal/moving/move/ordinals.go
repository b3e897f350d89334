package move

import (
	"iter"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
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

// LowerOrdinals yields the name and the pod of each member that must be Ready before a pod's StatefulSet recreates it.
// It ends with the first member that is missing, whose pod is nil.
func (r Reader) LowerOrdinals(pod *v1.Pod) iter.Seq2[string, *v1.Pod] {
	return func(yield func(string, *v1.Pod) bool) {
		set := r.orderedSetOf(pod)
		if set == nil {
			return
		}

		first, _ := ordinalsOf(set)
		for ordinal, own := first, ReplicaOf(pod).Ordinal; ordinal < own; ordinal++ {
			name := memberName(set, ordinal)
			if lower := r.Pod(name); !yield(name.Name, lower) || lower == nil {
				return
			}
		}
	}
}

// CountsOnceReady reports whether a member, which may be nil, needs only its Ready condition for its StatefulSet to go
// on to the next ordinal.
func CountsOnceReady(member *v1.Pod) bool {
	return member != nil && member.DeletionTimestamp == nil && HasStarted(member)
}

// AwaitLowerOrdinal explains that a pod gets no successor until another pod of its StatefulSet is Ready.
func AwaitLowerOrdinal(namespace, lower string) Finding {
	name := namespace + "/" + lower
	return Finding{
		Reason: NoSuccessor, Remedy: "bring pod " + name + " back first",
		Detail: "its StatefulSet creates no successor until pod " + name + " is Ready (podManagementPolicy: OrderedReady)",
	}.NamingNamespace(namespace)
}
