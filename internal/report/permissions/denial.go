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

// waysThatNeed is for the rights of a need that moves have. It lists the exceptions, so that a new right counts.
func waysThatNeed(r Right) []status.Way {
	switch r.Resource {
	case "events", "nodes/status", "statefulsets.apps":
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

// Qualify returns the pods with the outcomes blocked that need the right. It leaves its argument unchanged.
func (d Denial) Qualify(pods []status.Pod) []status.Pod {
	pods = slices.Clone(pods)
	for i := range pods {
		for _, o := range []*status.Outcome{&pods[i].LostPath, &pods[i].DeadNode, &pods[i].Stopped, &pods[i].PowerLoss} {
			if slices.Contains(d.stops, o.Way) {
				*o = status.Outcome{Result: status.Blocked, Reason: string(move.MissingPermission), Message: d.Message, Remedy: d.Remedy}
			}
		}
	}
	return pods
}
