package outage

import (
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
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
	for _, pod := range t.podsOn(node) {
		for _, claim := range t.reader().ClaimsOf(pod) {
			if t.reader().DiskRiskOf(pod, claim, move.Mount{}) == move.Scatters {
				return true
			}
		}
	}
	return slices.ContainsFunc(pending, func(m status.Move) bool { return m.Node == node && m.Reason == string(move.SharedDisk) })
}
