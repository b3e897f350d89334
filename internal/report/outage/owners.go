package outage

import (
	"cmp"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// unknownOwnerFor is how long a pod counts as missing if its controller cannot be read, and so may have scaled down.
const unknownOwnerFor = time.Hour

func ownerOf(pod *v1.Pod) metav1.OwnerReference {
	return ptr.Deref(metav1.GetControllerOfNoCopy(pod), metav1.OwnerReference{})
}

// needsSuccessor reports whether the controller of a pod that has ended still wants one.
func (t *Tracker) needsSuccessor(o outage) bool {
	if set := t.reader.StatefulSet(move.StatefulSetOf(o.pod)); set != nil {
		return wants(set, move.ReplicaOf(o.pod).Ordinal)
	}

	owner := ownerOf(o.pod)
	// Other API groups have StatefulSets too, which the cache lacks.
	cached := owner.APIVersion == "apps/v1" && t.cfg.StatefulSets.HasSynced()

	switch {
	case owner.Kind == "ReplicaSet" && t.replicaSets.HasSynced():
		return t.lacksReplicas(o.pod)
	case owner.Kind == "StatefulSet" && cached:
		return !o.gone && move.ReplicaOf(o.pod) == move.Replica{}
	case owner.Kind == "StatefulSet" && !o.gone:
		return true
	}
	return t.seemsWanted(o)
}

// seemsWanted reports whether a controller that is not cached seems to want a successor. It can only go by the pod and
// its claims.
func (t *Tracker) seemsWanted(o outage) bool {
	isDeleted := func(claim *v1.PersistentVolumeClaim) bool { return claim.DeletionTimestamp != nil }
	switch {
	case slices.ContainsFunc(t.reader.ClaimsOf(o.pod), isDeleted):
		return false
	case kube.Finished(o.pod) && !isService(o.pod): // Kubernetes evicts finished pods from a dead node too
		return false
	case !o.gone && o.pod.DeletionTimestamp != nil: // a pod that is scaled down has no DisruptionTarget, and is soon gone
		if kube.ConditionOf(o.pod, v1.DisruptionTarget).Status == v1.ConditionTrue {
			return true
		}

		// A move that overrides a disruption budget deletes the pod without that condition.
		isMoved := o.kind != status.Stuck && t.isHeld(o.pod.Spec.NodeName)
		isKeptDown := isMoved || t.cannotStop(o.pod)
		return runsForEver(o.pod) && isKeptDown
	case !isService(o.pod):
		return false
	case !o.gone && runsForEver(o.pod):
		return true
	case o.wantedAt.IsZero():
		return false
	case !o.gone:
		return o.pod.Status.Phase == v1.PodFailed
	}
	return t.cfg.Clock.Since(o.wantedAt) < unknownOwnerFor
}

func (t *Tracker) isHeld(name string) bool {
	node, err := t.nodes.Get(name)
	return err == nil && hold.Of(node, t.cfg.Drivers.Name()).Tainted
}

// isService reports whether a pod has a controller that keeps it running.
func isService(pod *v1.Pod) bool { return ownerOf(pod).Kind != "" && ownerOf(pod).Kind != "Job" }

// runsForEver reports whether a pod has a controller that keeps it running, and never ends by itself.
func runsForEver(pod *v1.Pod) bool {
	return isService(pod) && cmp.Or(pod.Spec.RestartPolicy, v1.RestartPolicyAlways) == v1.RestartPolicyAlways
}

// lacksReplicas reports whether ReplicaSets want more pods with a claim of this one than there are. Going by the
// claim covers a rollout during the outage.
func (t *Tracker) lacksReplicas(pod *v1.Pod) bool {
	return slices.ContainsFunc(claimNames(pod), func(claim string) bool {
		key := pod.Namespace + "/" + claim

		missing := 0
		for _, set := range t.replicaSetsOfClaim(key) {
			missing += int(ptr.Deref(set.Spec.Replicas, 1))
		}
		for _, user := range t.podsOfClaim(key) {
			if isActive(user) && move.IsOwnedBy(user, "ReplicaSet") {
				missing--
			}
		}
		return missing > 0
	})
}

func indexClaims(set *appsv1.ReplicaSet) (keys []string) {
	for i := range set.Spec.Template.Spec.Volumes {
		if source := set.Spec.Template.Spec.Volumes[i].PersistentVolumeClaim; source != nil && set.DeletionTimestamp == nil {
			keys = append(keys, set.Namespace+"/"+source.ClaimName)
		}
	}
	return keys
}

// trimReplicaSet keeps the size and the claims, since each Deployment has many ReplicaSets.
func trimReplicaSet(obj any) (any, error) {
	set, ok := obj.(*appsv1.ReplicaSet)
	if !ok {
		return obj, nil
	}

	kept := &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: set.Namespace, Name: set.Name, ResourceVersion: set.ResourceVersion, DeletionTimestamp: set.DeletionTimestamp},
		Spec:       appsv1.ReplicaSetSpec{Replicas: set.Spec.Replicas},
	}

	for i := range set.Spec.Template.Spec.Volumes {
		if vol := &set.Spec.Template.Spec.Volumes[i]; vol.PersistentVolumeClaim != nil {
			kept.Spec.Template.Spec.Volumes = append(kept.Spec.Template.Spec.Volumes, *vol)
		}
	}
	return kept, nil
}

// wants reports whether a StatefulSet should have a pod with this ordinal.
func wants(set *appsv1.StatefulSet, ordinal int) bool {
	index := ordinal - int(ptr.Deref(set.Spec.Ordinals, appsv1.StatefulSetOrdinals{}).Start)
	return set.DeletionTimestamp == nil && index >= 0 && index < int(ptr.Deref(set.Spec.Replicas, 1))
}
