// Package hold has the rules of the hold, which keeps new pods off a node on which a driver's volumes have failed. A hold
// is a NoSchedule taint, and an annotation of the same key whose record lists the volumes. Each result depends only
// on the arguments.
//
// Of reads the hold of a Node. Before a pod leaves, Extend adds its volumes, and marks those that are taken by force as
// fenced. Decide later finds the volumes that may be released, and Reduce removes them. A fenced volume stays until the
// node provably has no old mount of it, because that mount could write again.
package hold

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Hold is one driver's hold on a node. The zero value is no hold.
type Hold struct {
	// Tainted is true if the Node has the taint.
	Tainted bool
	// Recorded is true if the Node has the annotation. A node that is held only because the storage refuses its
	// address has none.
	Recorded bool
	// Record is empty if it is absent or unreadable.
	Record volume.HoldRecord
	// Err is why the record cannot be read.
	Err error
	// Rebooted is true if the node has rebooted since the record was last extended, which clears its old mounts.
	Rebooted bool
	// Open is set by the caller while the hold is to have no taint. It is not stored.
	Open bool

	node   *v1.Node
	driver string
	// listed and fenced index the record by PersistentVolume, since each move of a full node asks about its own.
	listed map[string][]volume.HeldVolume
	fenced sets.Set[string]
}

// Of reads driver's hold on a node, which may be nil.
func Of(node *v1.Node, driver string) Hold {
	h := Hold{Tainted: IsTainted(node, driver), Recorded: IsRecorded(node, driver), node: node, driver: driver}
	if h.Recorded {
		h.Record, h.Err = volume.ParseHoldRecord(node.Annotations[volume.HoldKey(driver)])
		h.Rebooted = rebootedSince(node, h.Record)
		h.listed, h.fenced = index(h.Record)
	}
	return h
}

func index(record volume.HoldRecord) (listed map[string][]volume.HeldVolume, fenced sets.Set[string]) {
	listed = map[string][]volume.HeldVolume{}
	fenced = sets.New[string]()
	for _, v := range record.Volumes {
		listed[v.PV] = append(listed[v.PV], v)
		if v.Fenced {
			fenced.Insert(v.PV)
		}
	}
	return listed, fenced
}

func rebootedSince(node *v1.Node, record volume.HoldRecord) bool {
	boot := node.Status.NodeInfo.BootID
	if boot == "" || record.BootID == "" {
		return false
	}
	return boot != record.BootID
}

// Taint returns the taint of driver's hold.
func Taint(driver string) v1.Taint {
	return v1.Taint{Key: volume.HoldKey(driver), Effect: v1.TaintEffectNoSchedule}
}

func isTaintOf(driver string) func(v1.Taint) bool {
	return func(t v1.Taint) bool { return t.Effect == v1.TaintEffectNoSchedule && t.Key == volume.HoldKey(driver) }
}

// IsTainted reports whether driver's hold keeps pods off a node, which may be nil.
func IsTainted(node *v1.Node, driver string) bool {
	return node != nil && slices.ContainsFunc(node.Spec.Taints, isTaintOf(driver))
}

// IsRecorded reports whether a node, which may be nil, has the annotation of driver's hold, readable or not.
func IsRecorded(node *v1.Node, driver string) bool {
	if node == nil || len(node.Annotations) == 0 {
		return false
	}
	_, ok := node.Annotations[volume.HoldKey(driver)]
	return ok
}

// Exists reports whether a node has the taint or the annotation of driver's hold.
func Exists(node *v1.Node, driver string) bool {
	return IsRecorded(node, driver) || IsTainted(node, driver)
}

// RecordChanged reports whether driver's record was added, changed or removed between two versions of a Node.
func RecordChanged(before, after *v1.Node, driver string) bool {
	key := volume.HoldKey(driver)
	old, wasRecorded := before.Annotations[key]
	current, recorded := after.Annotations[key]
	return recorded != wasRecorded || current != old
}

// IsKey reports whether a taint or an annotation belongs to the hold of any driver.
func IsKey(key string) bool { return strings.HasPrefix(key, volume.HoldKey("")) }

// Lists reports whether the node is held for a PersistentVolume.
func (h Hold) Lists(pv string) bool { return len(h.listed[pv]) > 0 }

// Since returns when the node was held for a PersistentVolume, or zero.
func (h Hold) Since(pv string) time.Time {
	if !h.Lists(pv) {
		return time.Time{}
	}
	return h.Record.HeldSince(h.listed[pv][0]).Time
}

// HasFenced reports whether the record marks a PersistentVolume as fenced, even if the node has rebooted since.
func (h Hold) HasFenced(pv string) bool { return h.fenced.Has(pv) }

// Fenced returns the volumes that the record marks as fenced, even if the node has rebooted since.
func (h Hold) Fenced() []volume.HeldVolume {
	return slices.DeleteFunc(slices.Clone(h.Record.Volumes), func(v volume.HeldVolume) bool { return !v.Fenced })
}

// CanReleaseEarly reports whether the hold may be released early for a pod that has no other node. That is so if it is known to
// be for no fenced volume.
func (h Hold) CanReleaseEarly() bool { return len(h.listed) > 0 && len(h.fenced) == 0 }

// FencedThisBoot returns the PersistentVolumes that are held as fenced within the node's current boot. After a reboot
// the node may have mounted them again before the fence was acknowledged. The set is read-only.
func (h Hold) FencedThisBoot() sets.Set[string] {
	if h.Rebooted {
		return nil
	}
	return h.fenced
}

// isInForce reports whether the hold can be read, and keeps pods off the node.
func (h Hold) isInForce() bool { return (h.Tainted || h.Open) && h.Err == nil }

// CoversAsFenced reports whether the hold is in force, and has all pvs as fenced within this boot.
func (h Hold) CoversAsFenced(pvs []string) bool {
	return h.isInForce() && h.FencedThisBoot().HasAll(pvs...)
}

// Covers reports whether the hold keeps pods off the node for all pvs. An unreadable hold covers nothing.
func (h Hold) Covers(pvs []string) bool {
	if !h.isInForce() {
		return false
	}
	return !slices.ContainsFunc(pvs, func(pv string) bool { return !h.Lists(pv) })
}
