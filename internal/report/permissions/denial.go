package permissions

import (
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

var (
	fencedWays = []status.Way{status.Fence, status.PowerFence, status.MachineOff}
	allWays    = append([]status.Way{status.Eviction}, fencedWays...)
)

// Denial is a missing right, and the ways of moving that fail without it.
type Denial struct {
	status.Problem
	stops []status.Way
}

// waysThatNeed returns the ways of moving a pod that fail without a right. It lists only the exceptions, so that a new
// right counts as needed.
func waysThatNeed(r Right) []status.Way {
	switch r.Resource {
	case "events", "nodes/status", "statefulsets.apps", "replicasets.apps":
		return nil
	case "pods/eviction", "poddisruptionbudgets.policy":
		return []status.Way{status.Eviction}
	case "pods/status":
		return fencedWays
	case "configmaps":
		return []status.Way{status.Fence, status.PowerFence}
	}
	return allWays
}

// Caveats implements move.Check for the forecasts that need the right.
func (d Denial) Caveats(_ *status.Pod, _ move.Scenario, way status.Way) []move.Caveat {
	if !slices.Contains(d.stops, way) {
		return nil
	}
	return []move.Caveat{{Result: status.Blocked, Finding: move.Finding{Reason: move.MissingPermission, Detail: d.Message, Remedy: d.Remedy}}}
}
