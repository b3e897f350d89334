package move

import (
	"cmp"
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A fence of a whole node, and the taint out-of-service, hit every pod there. This file alone says which pods must not be
// hit. The plan, confirm-off and the remedies all ask it, and the power fence follows the plan (ADR 69).

// Veto is why one pod keeps its whole node from being fenced.
type Veto struct {
	Pod *v1.Pod
	Finding
	// Precaution is what a user must do before the machine is declared off, or data is lost. It is empty if no data is
	// at stake.
	Precaution string
}

// MountLookup returns what a node has reported about a volume's filesystem.
type MountLookup func(*v1.PersistentVolume) Mount

// UnknownMounts is the MountLookup of a caller that has only the objects.
func UnknownMounts(*v1.PersistentVolume) Mount { return Mount{} }

// VetoesOn returns the vetoes of the pods of one node. Those that keep data come first.
func (r Reader) VetoesOn(pods []*v1.Pod, mountOf MountLookup) []Veto {
	byUID := kube.ByUID(pods)

	var keepData, others []Veto
	for _, pod := range pods {
		for _, veto := range r.vetoesOf(pod, RootOwner(pod, byUID), mountOf) {
			veto.Pod = pod
			switch {
			case veto.Precaution != "":
				keepData = append(keepData, veto)
			case veto.Reason != "":
				others = append(others, veto)
			}
		}
	}
	return append(keepData, others...)
}

// vetoesOf returns the result of each check of a pod, which is zero if the check has no objection.
func (r Reader) vetoesOf(pod, owner *v1.Pod, mountOf MountLookup) []Veto {
	// The pods of a shared disk may belong to several namespaces, so no namespace's annotation overrules that veto.
	sharedDisk := r.vetoForSharedDisk(pod, mountOf)
	if kube.Finished(pod) || !r.mayVetoFence(pod) {
		return []Veto{sharedDisk}
	}
	return []Veto{sharedDisk, r.vetoForTerminatingVolume(pod), r.vetoForOptOut(pod, owner)}
}

// IgnoresVeto reports whether a value of volume.AnnotationFenceVeto overrules the pods of its namespace.
func IgnoresVeto(value string) bool { return strings.EqualFold(strings.TrimSpace(value), "ignore") }

// mayVetoFence is false if an administrator has overruled a pod on its Namespace, which the namespace's own users cannot
// edit.
func (r Reader) mayVetoFence(pod *v1.Pod) bool {
	namespace := r.Namespace(pod.Namespace)
	return namespace == nil || !IgnoresVeto(namespace.Annotations[volume.AnnotationFenceVeto])
}

// vetoForOptOut applies the whole scope to a pod with a claim. Any other pod, such as a storage daemon, must have opted
// out itself, or a namespace of stateless pods would keep every machine on.
func (r Reader) vetoForOptOut(pod, owner *v1.Pod) Veto {
	optOut := CheckOwnScope(pod)
	if len(kube.ClaimNames(pod)) > 0 {
		optOut = r.CheckScope(pod, owner)
	}

	if optOut.Reason == "" {
		return Veto{}
	}
	return Veto{Finding: Finding{Reason: NeighbourOptedOut, Detail: optOut.Detail, Names: optOut.Names}}
}

func (r Reader) vetoForSharedDisk(pod *v1.Pod, mountOf MountLookup) Veto {
	for _, claim := range r.ClaimsOf(pod) {
		pv := r.VolumeOf(claim)
		var mount Mount
		if pv != nil {
			mount = mountOf(pv)
		}

		if r.DiskRiskOf(pod, claim, mount) == Scatters {
			return Veto{
				Finding:    Finding{Reason: SharedDisk, Detail: Scatters.Describe(pod, pv)}.Naming(pod),
				Precaution: "scale the workloads that use PersistentVolume " + pv.Name + " to zero",
			}
		}
	}
	return Veto{}
}

func (r Reader) vetoForTerminatingVolume(pod *v1.Pod) (veto Veto) {
	for _, claim := range r.ClaimsOf(pod) {
		objection := r.checkTerminating(pod, claim)
		if objection.Reason == "" {
			continue
		}

		veto.Finding = objection

		// A PersistentVolume that cannot be read may have any policy.
		pv := r.VolumeOf(claim)
		isRetained := pv != nil && pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimRetain
		if claim.Spec.VolumeName != "" && !isRetained {
			veto.Precaution = "set the reclaim policy of PersistentVolume " + claim.Spec.VolumeName + " to Retain"
			return veto
		}
	}
	return veto
}

// CheckTerminatingVolumes objects to a pod that is the last one ever to get its volume. It works again if its node
// returns, whereas its successor would be down for good.
func (r Reader) CheckTerminatingVolumes(pod *v1.Pod) (objection Finding) {
	for _, claim := range r.ClaimsOf(pod) {
		objection = cmp.Or(objection, r.checkTerminating(pod, claim))
	}
	return objection
}

func (r Reader) checkTerminating(pod *v1.Pod, claim *v1.PersistentVolumeClaim) Finding {
	pv := r.VolumeOf(claim)
	_, attaches := r.DriverOf(pv)

	switch {
	case pod.DeletionTimestamp != nil:
		return Finding{}
	case claim.DeletionTimestamp != nil:
		return Finding{Reason: VolumeTerminating, Detail: fmt.Sprintf("claim %s/%s is being deleted, and would go with pod %s", claim.Namespace, claim.Name, PodName(pod))}.Naming(pod)
	case attaches && pv.DeletionTimestamp != nil:
		return Finding{Reason: VolumeTerminating, Detail: fmt.Sprintf("PersistentVolume %s of pod %s is being deleted, so no attacher would attach it again", pv.Name, PodName(pod))}.Naming(pod)
	}
	return Finding{}
}
