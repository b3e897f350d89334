package move

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestChoose(t *testing.T) {
	var (
		optOut = Pod{Objection: Finding{Reason: OptedOut, Detail: "by its claim"}}
		stuck  = Pod{Stuck: true}
		// risky has everything that speaks against one way alone.
		risky = Pod{Stuck: true, Unordered: "share", Unfenced: "hostPath", NeighbourVeto: Finding{Reason: NeighbourOptedOut, Detail: "neighbour"}}
	)
	for _, tc := range []struct {
		name      string
		node      Node
		pod       Pod
		way       Way
		objection Finding
	}{
		{"a node that responds is asked", Node{Responds: true}, Pod{}, Ask, Finding{}},
		{"it is asked though it could be fenced", Node{Responds: true, Fence: volume.ScopeVolume}, Pod{}, Ask, Finding{}},
		{"asking needs no fence to cover the pod", Node{Responds: true}, Pod{Unfenced: "hostPath", NeighbourVeto: Finding{Reason: NeighbourOptedOut, Detail: "neighbour"}}, Ask, Finding{}},
		{"asking needs no attachment", Node{Responds: true, Unattached: true}, Pod{}, Ask, Finding{}},
		{"asking needs the mounts in order", Node{Responds: true, Unattached: true}, Pod{Unordered: "share"}, Stay, Finding{Reason: UnorderedMounts, Detail: "share"}},
		{"an objection holds against asking", Node{Responds: true}, optOut, Stay, optOut.Objection},

		{"a machine that is off needs nothing more", Node{Off: true, Unattached: true}, risky, MachineOff, Finding{}},
		{"nor does it depend on a fence", Node{Off: true, Fence: volume.ScopeVolume}, risky, MachineOff, Finding{}},
		{"an objection holds on a machine that is off", Node{Off: true}, optOut, Stay, optOut.Objection},

		{"a failed node is fenced from a volume", Node{Fence: volume.ScopeVolume}, Pod{}, BehindFence, Finding{}},
		{"a failed node is fenced as a whole", Node{Fence: volume.ScopeDriver}, Pod{}, BehindFence, Finding{}},
		{"a failed node needs a fence", Node{}, Pod{}, Stay, Finding{Reason: NoFence}},
		{"a fence needs an attachment", Node{Fence: volume.ScopeVolume, Unattached: true}, Pod{}, Stay, Finding{Reason: AttachNotRequired}},
		{"a fence must cover all that the pod writes", Node{Fence: volume.ScopeVolume}, Pod{Unfenced: "hostPath"}, Stay, Finding{Reason: UnsafeVolume, Detail: "hostPath"}},
		{"a fence must spare a pod that opted out", Node{Fence: volume.ScopeDriver}, Pod{NeighbourVeto: Finding{Reason: NeighbourOptedOut, Detail: "neighbour"}}, Stay, Finding{Reason: NeighbourOptedOut, Detail: "neighbour"}},
		{"an objection holds behind a fence", Node{Fence: volume.ScopeVolume}, optOut, Stay, optOut.Objection},

		{"the power covers all that a pod writes", Node{Fence: volume.ScopeMachine, Unattached: true}, Pod{Unordered: "share", Unfenced: "hostPath"}, BehindFence, Finding{}},
		{"the power must spare a pod that opted out", Node{Fence: volume.ScopeMachine}, Pod{NeighbourVeto: Finding{Reason: NeighbourOptedOut, Detail: "neighbour"}}, Stay, Finding{Reason: NeighbourOptedOut, Detail: "neighbour"}},
		{"a stuck pod does not switch its machine off", Node{Responds: true, Fence: volume.ScopeMachine}, stuck, Stay, Finding{Reason: CannotStop}},

		{"a stuck pod is fenced", Node{Responds: true, Fence: volume.ScopeVolume}, stuck, BehindFence, Finding{}},
		{"a stuck pod needs a fence", Node{Responds: true}, stuck, Stay, Finding{Reason: CannotStop}},
		{"a stuck pod does not cut off its whole node", Node{Responds: true, Fence: volume.ScopeDriver}, stuck, Stay, Finding{Reason: CannotStop}},
		{"a stuck pod needs an attachment", Node{Responds: true, Fence: volume.ScopeVolume, Unattached: true}, stuck, Stay, Finding{Reason: CannotStop}},
		{"a stuck pod must be covered too", Node{Responds: true, Fence: volume.ScopeVolume}, risky, Stay, Finding{Reason: UnsafeVolume, Detail: "hostPath"}},
	} {
		if way, objection := Choose(tc.node, tc.pod); way != tc.way || objection != tc.objection {
			t.Errorf("%s: %q %+v, want %q %+v", tc.name, way, objection, tc.way, tc.objection)
		}
	}
}
