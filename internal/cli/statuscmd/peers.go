package statuscmd

import (
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// limitByPeers gets the reports of one pod. A move behind the fences of several sidecars fares like the worst of them.
func limitByPeers(reports []status.Pod) {
	for i := range reports {
		p := &reports[i]
		for _, claim := range p.FencedByPeers {
			peer := findPeer(reports, claim)
			limitOutcome(&p.DeadNode, peer.DeadNode)
			limitOutcome(&p.Stopped, peer.Stopped)
			limitOutcome(&p.PowerLoss, peer.PowerLoss)
		}
		p.FencedByPeers = nil
	}
}

func findPeer(reports []status.Pod, claim string) status.Pod {
	if i := slices.IndexFunc(reports, func(p status.Pod) bool { return !slices.Contains(p.Unwatched, claim) }); i >= 0 {
		return reports[i]
	}
	missing := status.Outcome{
		Result: status.Unknown, Reason: string(move.PeerFence), Remedy: move.PeerFence.Row().Remedy,
		Message: "the ha-sidecar that would fence the volume of claim " + claim + " has no forecast now",
	}
	return status.Pod{DeadNode: missing, Stopped: missing, PowerLoss: missing}
}

func limitOutcome(o *status.Outcome, peer status.Outcome) {
	if o.Way == status.Fence && isWorse(peer, *o) {
		*o = peer
	}
}
