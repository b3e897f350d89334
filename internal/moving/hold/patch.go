package hold

import (
	"cmp"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodepatch"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Extend returns the patch that adds volumes to the hold. Held volumes stay, and fenced ones stay fenced until a
// reboot. The patch removes the unfence annotation, which predates the added volumes.
func (h Hold) Extend(more []volume.HeldVolume, now metav1.Time) (*nodepatch.Patch, error) {
	if h.Err != nil {
		return nil, h.Err
	}

	rec := h.Record
	if rec.Time.IsZero() {
		rec.Time = now
	}

	rec.Volumes = slices.Clone(rec.Volumes)

	// The reboot has removed the old mounts. The record gets the new boot ID below, and with that these marks would keep the
	// node held for mounts that no longer exist.
	if h.Rebooted {
		for i := range rec.Volumes {
			rec.Volumes[i].Fenced = false
		}
	}

	rec.BootID = cmp.Or(h.node.Status.NodeInfo.BootID, rec.BootID)

	positions := map[string]int{}
	for i, held := range slices.Backward(rec.Volumes) {
		positions[held.PV] = i
	}

	for _, v := range more {
		i, isHeld := positions[v.PV]
		if !isHeld {
			v.Time = now
			positions[v.PV] = len(rec.Volumes)
			rec.Volumes = append(rec.Volumes, v)
			continue
		}
		if v.Fenced && !rec.Volumes[i].Fenced {
			// The node monitor may have reported that an earlier mount of this volume is gone. With the old time, that
			// report would release the node while it still has the mount that is fenced now.
			rec.Volumes[i].Fenced = true
			rec.Volumes[i].Time = now
		}
	}

	p, err := h.replace(rec)
	if err != nil {
		return nil, err
	}

	// The user has checked the node before these volumes were held, so that check must not release them.
	p.RemoveAnnotation(volume.AnnotationUnfence)
	return p, nil
}

// Reduce returns the patch that keeps only left of the hold. If that is nothing, the caller must first lift the fence
// of a node that is cut off. A release depends on the Node's status, so the patch fails after any change of the Node.
func (h Hold) Reduce(left []volume.HeldVolume) (*nodepatch.Patch, error) {
	rec := h.Record
	rec.Volumes = left
	p, err := h.replace(rec)
	if err != nil {
		return nil, err
	}

	if h.unfenceDone(left) {
		p.RemoveAnnotation(volume.AnnotationUnfence)
	}
	p.RequireVersion()
	return p, nil
}

// replace sets the record and the taint, or removes both if the record holds nothing.
func (h Hold) replace(rec volume.HoldRecord) (*nodepatch.Patch, error) {
	p := nodepatch.New(h.node)
	if len(rec.Volumes) == 0 {
		p.RemoveAnnotation(volume.HoldKey(h.driver))
		p.RemoveAnnotation(CutOffKey(h.driver))
		p.SetTaints(h.withoutTaint())
		return p, nil
	}

	value, err := rec.Encode()
	if err != nil {
		return nil, err
	}
	p.SetAnnotation(volume.HoldKey(h.driver), value)
	p.SetTaints(h.taints())
	return p, nil
}

// SyncTaint returns the patch that gives the node the taint, or removes it while the hold is open.
func (h Hold) SyncTaint() *nodepatch.Patch {
	p := nodepatch.New(h.node)
	p.SetTaints(h.taints())
	return p
}

func (h Hold) taints() []v1.Taint {
	if h.Open {
		return h.withoutTaint()
	}
	return WithTaint(h.node, h.driver)
}

func (h Hold) withoutTaint() []v1.Taint {
	return slices.DeleteFunc(slices.Clone(h.node.Spec.Taints), isTaintOf(h.driver))
}

// NeedsRestoring reports whether a Node that has registered in the place of a deleted one lacks its hold.
func NeedsRestoring(deleted, node *v1.Node, driver string) bool {
	if IsRecorded(node, driver) {
		return false
	}
	if !IsRecorded(deleted, driver) && IsTainted(node, driver) {
		return false
	}

	// A node that is cut off is held even after a reboot, because only the release lifts that fence.
	return !rebootedSince(node, Of(deleted, driver).Record) || IsCutOff(deleted, driver)
}

// Annotations returns those annotations of a Node that belong to driver's hold.
func Annotations(node *v1.Node, driver string) map[string]string {
	annotations := map[string]string{}
	for _, key := range []string{volume.HoldKey(driver), CutOffKey(driver)} {
		if value, ok := node.Annotations[key]; ok {
			annotations[key] = value
		}
	}
	return annotations
}

// Restore returns the patch that copies the hold of a deleted Node to the one that has registered in its place, or
// nil if that needs none. An unreadable record is copied too.
func Restore(deleted, node *v1.Node, driver string) *nodepatch.Patch {
	if !NeedsRestoring(deleted, node, driver) {
		return nil
	}

	p := nodepatch.New(node)
	annotations := Annotations(deleted, driver)
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		p.SetAnnotation(key, annotations[key])
	}
	p.SetTaints(WithTaint(node, driver))
	return p
}

// WithTaint returns a copy of the node's taints that includes that of driver's hold.
func WithTaint(node *v1.Node, driver string) []v1.Taint {
	taints := slices.Clone(node.Spec.Taints)
	if IsTainted(node, driver) {
		return taints
	}
	return append(taints, Taint(driver))
}
