package failover

import (
	"reflect"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// resendAfter is when the name of an unfinished move is sent again, in case the receiver dropped it.
const resendAfter = time.Minute

// enforced returns the plan that is to be carried out, which is empty unless the mode is enforce.
func (c *Controller) enforced() plan {
	if c.cfg.Mode != ModeEnforce {
		return plan{}
	}
	return c.current().plan
}

// movesOn returns the moves of a node, allowed or not.
func (p plan) movesOn(node string) (moves []*plannedMove) {
	for _, n := range p.nodes[node].stages() {
		moves = append(moves, n.moves...)
	}
	return moves
}

// moving returns the volumes that are to be moved.
func (p plan) moving() []volumePlan {
	return slices.DeleteFunc(slices.Clone(p.volumes), func(vol volumePlan) bool { return !vol.findings.Allow() })
}

// leads reports whether the volume stands for its move, among those that fail together.
func (vol volumePlan) leads() bool { return vol.move.cause.key == vol.key && !vol.move.repeats }

// failingPV names a PersistentVolume of a volume that moves. Without attachments several may share its handle.
func (vol volumePlan) failingPV() string {
	return vol.move.volumes[slices.IndexFunc(vol.move.volumes, func(m *member) bool { return m.key == vol.key })].pv.Name
}

// namesToSend lists one name for each closure to move that is new, has changed or is still unsent. Every
// resendAfter it lists them all.
func (c *Controller) namesToSend(before plan, unsent []string, now time.Time) []string {
	sent := map[volume.Key]Closure{}
	waiting := sets.New(unsent...)
	if now.Sub(c.sentAll) < resendAfter {
		for _, vol := range before.moving() {
			if vol.leads() && !waiting.Has(vol.failingPV()) {
				sent[vol.key] = vol.move.names
			}
		}
	}

	if len(sent) == 0 {
		c.sentAll = now
	}

	names := sets.New[string]()
	for _, vol := range c.enforced().moving() {
		if vol.leads() && !reflect.DeepEqual(sent[vol.key], vol.move.names) {
			names.Insert(vol.failingPV())
		}
	}
	return sets.List(names)
}

// TargetsOn returns the plan for a node: the targets of each closure that should leave it.
func (c *Controller) TargetsOn(node string) (closures [][]volume.Target) {
	for _, m := range c.enforced().movesOn(node) {
		if m.isAllowed() && !m.repeats {
			closures = append(closures, m.names.Targets())
		}
	}
	return closures
}

// Targets returns the closure of a volume that should move, with one target for each of its volumes. A
// volume that fails on several nodes has a closure on each. The result is false if the volume should not
// move, for example after a recovery, a veto or a mass failure.
func (c *Controller) Targets(pv string) (targets []volume.Target, ok bool) {
	for _, vol := range c.enforced().volumes {
		concerned := vol.move != nil && vol.failingPV() == pv
		if concerned && vol.move.isAllowed() {
			targets = append(targets, vol.move.names.Targets()...)
		}
	}
	return targets, len(targets) > 0
}

// Cleared reports whether the node may use the volume again despite its verdict. That is so once a
// trial after a mass failure has moved the volume off this node, or if a pod has no other node to go to.
func (c *Controller) Cleared(handle volume.Handle, node string) bool {
	return c.current().plan.memory.Cleared.Has(volume.Key{Handle: handle, Node: node})
}
