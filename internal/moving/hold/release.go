package hold

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file decides when a hold ends. A hold is a taint that keeps new pods off a node, and an annotation that lists
// the volumes which have failed there. A volume is Fenced if it was taken from the node by force, so that its old mount
// may remain. The node is cut off if the storage blocks its addresses, for all volumes. A user can end a hold with the
// unfence annotation.

// Evidence is what a release depends on, besides the Node. The sets have names of PersistentVolumes.
type Evidence struct {
	// Moving are the volumes that are being taken off the node.
	Moving sets.Set[string]
	// Denied are the volumes whose pods stay, because a disruption budget or a webhook denies their eviction.
	Denied sets.Set[string]
	// Attached are the volumes that have a VolumeAttachment on the node.
	Attached sets.Set[string]
	// Clean reports whether the node monitor has found nothing left of a volume. If it is nil, no volume is reported.
	Clean func(handle volume.Handle, node string, heldSince time.Time) bool
	// Recovered reports whether a volume's failure no longer needs the hold: it works again, --suspect-for has passed, or
	// the planner needs the node for a pod that fits no other. If it is nil, every volume has recovered.
	Recovered func(handle volume.Handle, node string) bool
	// Silent is true while the kubelet's port does not answer, and Kubernetes still has the node as Ready. A taint without
	// a record then stays, because it keeps the scheduler from choosing a dead node.
	Silent bool
}

// Action is what to do about a hold, and about the annotation by which a user ends it.
type Action int

const (
	// Keep changes nothing.
	Keep Action = iota
	// Release reduces the hold to the volumes that are left, which may be none.
	Release
	// ReportUnreadable keeps a hold that only the user can end.
	ReportUnreadable
	// DelayUnfence keeps the unfence annotation until the moves have ended.
	DelayUnfence
	// RefuseUnfence removes an unfence annotation that is empty or means no. An older ha-sidecar beside another driver
	// would take any value for yes.
	RefuseUnfence
	// DropUnfence removes the unfence annotation of a node that no driver holds, so that it cannot end a later hold.
	DropUnfence
)

// Decide is the rule for when a hold ends. left is set only for Release.
func (h Hold) Decide(e Evidence) (action Action, left []volume.HeldVolume) {
	if h.node == nil {
		return Keep, nil
	}

	unfence := UnfenceReason(h.node) != ""
	if HasUnfence(h.node) && !unfence {
		return RefuseUnfence, nil
	}

	if !h.Tainted && !h.Recorded {
		return h.decideUnheld(e), nil
	}
	if !h.Recorded && e.Silent {
		return Keep, nil
	}

	releasesAll := unfence && len(e.Moving) == 0

	// An unreadable record may list a fenced volume, so only the user can end that hold.
	if h.Err != nil && !releasesAll {
		return ReportUnreadable, nil
	}

	left = h.remaining(e)
	switch {
	case len(left) == 0, !slices.Equal(left, h.Record.Volumes):
		return Release, left
	case unfence:
		return DelayUnfence, nil
	default:
		return Keep, nil
	}
}

// AwaitsOnlyLift reports whether a node may be released, but is still cut off. The caller must have the storage unblock
// the node before it ends the hold.
func (h Hold) AwaitsOnlyLift(e Evidence) bool {
	action, left := h.Decide(e)
	return action == Release && len(left) == 0 && IsCutOff(h.node, h.driver)
}

func (h Hold) decideUnheld(e Evidence) Action {
	if IsCutOff(h.node, h.driver) && len(e.Moving) > 0 {
		return Keep // the hold was lost, and the move sets it again
	}
	if UnfenceReason(h.node) != "" && h.unfenceDone(nil) {
		return DropUnfence
	}
	return Keep
}

// remaining returns the volumes that stay held. The first case that applies to a volume decides.
func (h Hold) remaining(e Evidence) (left []volume.HeldVolume) {
	unfence := UnfenceReason(h.node) != ""
	ready := nodestate.Reported(h.node).Ready()
	for _, v := range h.Record.Volumes {
		switch {
		case e.Moving.Has(v.PV):
			left = append(left, v)
		case unfence:
			continue // the user has checked the node
		case v.Fenced && !h.hasNoOldMount(v, e):
			// If the volume were published to the node again, the old mount could write to it.
			left = append(left, v)
		case !ready, h.awaitsRecovery(v, e):
			// The volume is safe here by now, but a pod that came back would only fail again.
			v.Fenced = false
			left = append(left, v)
		}
	}
	return left
}

// hasNoOldMount reports whether the node provably has no mount or device left of a fenced volume, so that the volume may be
// published there again. A reboot or the node monitor proves that. An empty volumesInUse does not: a restarted kubelet
// omits mounted volumes that volumesAttached does not list.
func (h Hold) hasNoOldMount(v volume.HeldVolume, e Evidence) bool {
	// Without a handle the PersistentVolume is gone, and nothing can name the volume to the driver.
	if h.Rebooted || v.Handle == "" {
		return true
	}
	return e.Clean != nil && e.Clean(v.Handle, h.node.Name, h.Record.HeldSince(v).Time)
}

// IsCleanOf reports whether the hold has a volume as fenced, and nothing of it is left on the node.
func (h Hold) IsCleanOf(pv string, e Evidence) bool {
	return slices.ContainsFunc(h.listed[pv], func(v volume.HeldVolume) bool { return v.Fenced && v.Handle != "" && h.hasNoOldMount(v, e) })
}

// awaitsRecovery reports whether a volume still fails on the node, and can recover while the node is held. It cannot
// while the node is cut off, or while pods that may not be evicted keep its broken mount. Waiting would never end then.
func (h Hold) awaitsRecovery(v volume.HeldVolume, e Evidence) bool {
	cutOff := IsCutOff(h.node, h.driver) && e.Attached.Has(v.PV)
	if cutOff || e.Denied.Has(v.PV) {
		return false
	}
	return e.Recovered != nil && !e.Recovered(v.Handle, h.node.Name)
}

// HasUnfence reports whether a node has the unfence annotation, with any value.
func HasUnfence(node *v1.Node) bool {
	_, ok := node.Annotations[volume.AnnotationUnfence]
	return ok
}

// UnfenceReason returns the user's reason to release the node, or "" if there is none or it means no.
func UnfenceReason(node *v1.Node) string {
	reason := strings.TrimSpace(node.Annotations[volume.AnnotationUnfence])

	// A user who writes "false" means to keep the hold. Taken as a reason, it would release a node that may have old mounts.
	if kube.MeansNo(reason) {
		return ""
	}
	return reason
}

// unfenceDone reports whether no driver holds a volume on the node, once only left remains of this hold. The drivers
// share the unfence annotation, and the last one removes it.
func (h Hold) unfenceDone(left []volume.HeldVolume) bool {
	if len(left) > 0 {
		return false
	}

	for key, value := range h.node.Annotations {
		if !IsKey(key) || key == volume.HoldKey(h.driver) {
			continue
		}
		if other, err := volume.ParseHoldRecord(value); err != nil || len(other.Volumes) > 0 {
			return false
		}
	}
	return true
}
