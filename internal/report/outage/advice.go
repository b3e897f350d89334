package outage

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Adviser returns a function that amends the remedies for a node. It serves one answer, and reads each node once.
func (t *Tracker) Adviser() func(node, remedy string) string {
	subjects, pending := map[string]move.Subject{}, t.cfg.Failover.PendingMoves()
	return func(node, remedy string) string {
		if node == "" || !move.NamesConfirmOff(remedy) {
			return remedy
		}
		if _, known := subjects[node]; !known {
			subjects[node] = t.subjectOf(node, pending)
		}
		return subjects[node].Amend(remedy)
	}
}

func (t *Tracker) subjectOf(name string, pending []status.Move) move.Subject {
	s := move.Subject{Node: name, SharedDisk: t.sharedDiskOn(name, pending)}
	node, err := t.nodes.Get(name)
	if s.NodeDeleted = err != nil; s.NodeDeleted {
		return s
	}
	state, heartbeat := t.stateOf(name)
	silent := state.Unknown() && t.cfg.Clock.Since(heartbeat) > nodestate.RenewedWithin
	_, fits := nodestate.ConfirmationTaint(state.BootID)
	s.Confirmable = silent && fits && !nodestate.DeclaresOff(node)
	_, s.NodePaused = kube.Paused(node)
	return s
}

// sharedDiskOn reports whether the taint out-of-service could spread the pods of one disk over two nodes. The
// taint also deletes the pods that failover has no plan for.
func (t *Tracker) sharedDiskOn(node string, pending []status.Move) bool {
	needsOneMount := func(pod *v1.Pod) bool { return !move.Allows(pod, volume.AnnotationAllowUnsafe) }
	isReplaced := func(pod *v1.Pod) bool { return !isActive(pod) && !move.IsOwnedBy(pod, "StatefulSet") }
	for _, pod := range t.podsOn(node) {
		for _, claim := range t.claimsOf(pod) {
			users := slices.DeleteFunc(t.podsOfClaim(claim.Namespace+"/"+claim.Name), isReplaced)
			if len(users) > 1 && slices.ContainsFunc(users, needsOneMount) && t.isSharedDisk(claim) {
				return true
			}
		}
	}
	return slices.ContainsFunc(pending, func(m status.Move) bool { return m.Node == node && m.Reason == string(move.SharedDisk) })
}

func (t *Tracker) isSharedDisk(claim *v1.PersistentVolumeClaim) bool {
	pv, err := t.volumes.Get(claim.Spec.VolumeName)
	if err != nil || !move.IsWritableFilesystem(pv) || !move.NamesDiskFilesystem(pv) {
		return false
	}
	onNetwork := claim.Annotations[volume.AnnotationNetworkFilesystem]
	if volume.Exclusive(pv) {
		return onNetwork != "true" && t.isUnattached(pv)
	}
	if class, err := t.classes.Get(pv.Spec.StorageClassName); err == nil {
		onNetwork = cmp.Or(onNetwork, class.Annotations[volume.AnnotationNetworkFilesystem])
	}
	return onNetwork != "true"
}

// isUnattached reports whether neither an attachment nor an affinity keeps a volume on one node.
func (t *Tracker) isUnattached(pv *v1.PersistentVolume) bool {
	source := kube.CSISource(pv)
	if source == nil || pv.Spec.NodeAffinity != nil {
		return false
	}
	driver, err := t.csiDrivers.Get(source.Driver)
	return err == nil && !ptr.Deref(driver.Spec.AttachRequired, true)
}
