package failover

import (
	"time"

	v1 "k8s.io/api/core/v1"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A volume fails in the same way whether its node or the whole storage is at fault, and a move helps only in the first
// case. This file finds out whether the same storage works on another node.

// storageKind identifies the volumes that probably live on one storage system.
type storageKind struct{ driver, class string }

func storageKindOf(pv *v1.PersistentVolume) storageKind {
	source := kube.CSISource(pv)
	if source == nil {
		return storageKind{}
	}
	return storageKind{driver: source.Driver, class: volumehelpers.GetPersistentVolumeClass(pv)}
}

// storageUse is how the pods of one node fare with one kind of storage.
type storageUse struct {
	// readySince is the earliest time since which a pod has been Ready with a volume that is not reported to fail. It is
	// zero if there is no such pod.
	readySince time.Time
}

// usesOf has an entry for each node on which a pod has, or waits for, a volume of one kind.
func (c *clusterView) usesOf(kind storageKind) map[string]storageUse {
	return once(c.storageUses, kind, func() map[string]storageUse {
		uses := map[string]storageUse{}
		for _, pv := range c.allVolumes() {
			// The name of a Released volume's claim may belong to a claim on other storage by now.
			isBound := pv.Spec.ClaimRef != nil && pv.Status.Phase != v1.VolumeReleased
			if isBound && storageKindOf(pv) == kind {
				c.addUses(uses, pv)
			}
		}
		return uses
	})
}

func (c *clusterView) addUses(uses map[string]storageUse, pv *v1.PersistentVolume) {
	handle, _ := handleOf(pv, c.drivers)
	for _, pod := range c.podsOf(pv) {
		node := pod.Spec.NodeName
		if node == "" || kube.Finished(pod) {
			continue
		}

		use := uses[node]
		if c.runsWith(pod, handle) && move.IsReady(pod) {
			use.readySince = move.Earlier(use.readySince, move.ReadyChangedAt(pod))
		}
		uses[node] = use
	}
}

// runsWith reports whether a pod runs, and no source reports that its volume fails.
func (c *clusterView) runsWith(pod *v1.Pod, handle volume.Handle) bool {
	node := pod.Spec.NodeName

	// A node that has lost its power leaves the last status of its pods behind.
	if c.stateOf(node).Phase() != nodestate.Up || !move.Runs(pod) {
		return false
	}

	// An unconfirmed report counts, because the reports of one outage are confirmed one after the other.
	return !c.isAdverse(volume.Key{Handle: handle, Node: node}) && !c.isAdverse(volume.Key{Handle: handle})
}

// useElsewhere returns since when a pod on another node has been Ready with the storage of a volume, or zero. used is
// false if no pod on another node has that storage, or waits for it.
func (c *clusterView) useElsewhere(vol *member) (readySince time.Time, used bool) {
	for node, use := range c.usesOf(storageKindOf(vol.pv)) {
		if node != vol.key.Node {
			used = true
			readySince = move.Earlier(readySince, use.readySince)
		}
	}
	return readySince, used
}
