package statuscmd

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestPodOfTwoSidecarsIsProtectedOnlyIfBothWouldFence(t *testing.T) {
	moves := status.Outcome{Result: status.Moves, Way: status.Fence}
	for want, peers := range map[status.Result][]status.Pod{
		status.Moves:   {{Unwatched: []string{"disk"}, FencedByPeers: []string{"disk"}, DeadNode: moves}},
		status.Blocked: {{Unwatched: []string{"disk"}, DeadNode: status.Outcome{Result: status.Blocked}}},
		status.Unknown: nil,
	} {
		reports := append([]status.Pod{{Unwatched: []string{"share"}, FencedByPeers: []string{"share"}, DeadNode: moves}}, peers...)
		if limitByPeers(reports); reports[0].DeadNode.Result != want {
			t.Errorf("got %+v, want %s", reports[0].DeadNode, want)
		}
	}
}
