package failover

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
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
	// runs is true if a pod runs with a volume that is not reported to fail.
	runs bool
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
		runs := c.runsWith(pod, handle)
		use.runs = use.runs || runs
		if runs && move.IsReady(pod) {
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

// useElsewhere sums up how the other nodes fare with the storage of a volume. used is false if no pod there has that
// storage, or waits for it.
func (c *clusterView) useElsewhere(vol *member) (sum storageUse, used bool) {
	for node, use := range c.usesOf(storageKindOf(vol.pv)) {
		if node != vol.key.Node {
			used = true
			sum.runs = sum.runs || use.runs
			sum.readySince = move.Earlier(sum.readySince, use.readySince)
		}
	}
	return sum, used
}

// findFailingStorage returns the drivers that report lost paths on two or more nodes, confirmed or not, while no other
// node has a working volume with the StorageClass of one of them.
func findFailingStorage(c *clusterView) sets.Set[string] {
	lost := nodesByDriver{}
	kinds := sets.New[storageKind]()
	for key := range c.verdicts {
		if !reportsLostPath(c, key) {
			continue
		}

		lost.add(c.drivers.DriverOf(key.Handle), key.Node)
		for _, pv := range c.pvByHandle[key.Handle] {
			kinds.Insert(storageKindOf(pv))
		}
	}

	failing := sets.New[string]()
	for driver, nodes := range lost {
		if len(nodes) > 1 {
			failing.Insert(driver)
		}
	}

	for kind := range kinds {
		if failing.Has(kind.driver) && c.isKnownToWorkOutside(kind, sets.New(lost[kind.driver]...)) {
			failing.Delete(kind.driver)
		}
	}
	return failing
}

// reportsLostPath reports whether a mounted volume is reported to fail now, on a node that responds.
func reportsLostPath(c *clusterView, key volume.Key) bool {
	f := c.failureOf(key)
	if !f.reported || f.past || f.ofMount || f.ofNode || key.Everywhere() {
		return false
	}
	return c.stateOf(key.Node).Responds()
}

// isKnownToWorkOutside reports whether a volume of one kind works on any other node than the given ones.
func (c *clusterView) isKnownToWorkOutside(kind storageKind, nodes sets.Set[string]) bool {
	for node, use := range c.usesOf(kind) {
		if nodes.Has(node) || !use.runs {
			continue
		}

		// A pod goes on running while its I/O hangs. Without a monitor, the lack of a report shows nothing.
		if c.IsMonitored == nil || c.IsMonitored(node) {
			return true
		}
	}
	return false
}

// checkTrialIsHarmless keeps pods from being evicted as a trial if that would cost more than a restart. The storage may
// yet come back, and Kubernetes alone would then have lost nothing.
func checkTrialIsHarmless(s situation, m *plannedMove) move.Findings {
	if !m.node.state.Responds() || s.limiter.IsClosedFor(m.request) {
		return nil
	}

	keep := func(why string) move.Findings {
		return move.Findings{{Reason: move.BreakerHalfOpen, Detail: "volumes fail on several nodes, and this move is not tried, because " + why, Remedy: "check the storage system"}}
	}
	worksElsewhere := slices.ContainsFunc(m.volumes, func(vol *member) bool {
		return vol.key == m.cause.key && s.isKnownToWorkOutside(storageKindOf(vol.pv), sets.New(m.node.name))
	})
	mayNotHelp := s.limiter.AwaitsFirstSuccess(m.request) && !worksElsewhere
	hasWaited := s.now.Sub(m.cause.since) >= s.Policy.StormCooldown

	for _, p := range m.pods {
		if p.pod.DeletionTimestamp != nil {
			continue
		}
		if loss := move.LossByEviction(p.pod); loss != "" && mayNotHelp {
			return keep(loss)
		}

		// If that pod needs this one to become Ready, neither would ever come back. Pods that share a volume cannot
		// leave one after the other, so they only wait for the cooldown.
		lower := s.lowerOrdinalDown(p.pod)
		movesAlong := hasWaited && slices.ContainsFunc(m.pods, func(other *podView) bool { return other.pod.Name == lower })
		if lower != "" && !movesAlong {
			return keep("the StatefulSet would create no successor until pod " + lower + " is Ready")
		}
	}
	return nil
}

// checkEvictionIsWorthItsLoss keeps a Job's pod, or one with an ephemeral volume, while pods on other nodes wait for its
// storage and none runs with it. Failed trials leave few nodes with a mounted volume, so a long outage closes the breaker.
func checkEvictionIsWorthItsLoss(s situation, m *plannedMove) move.Findings {
	if !m.node.state.Responds() {
		return nil
	}

	failsElsewhere := func(vol *member) bool {
		elsewhere, used := s.useElsewhere(vol)
		return vol.key == m.cause.key && used && !elsewhere.runs
	}
	for _, p := range m.pods {
		loss := move.LossByEviction(p.pod)
		if loss == "" || p.pod.DeletionTimestamp != nil || !slices.ContainsFunc(m.volumes, failsElsewhere) {
			continue
		}
		return move.Findings{{Reason: move.StormSuspected, Detail: "no pod on another node runs with this storage either, and " + loss, Remedy: "check the storage system"}}
	}
	return nil
}
