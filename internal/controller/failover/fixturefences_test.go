package failover

import (
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The fences that a world can have, as in "policy fence=network". Any other name means none.
const (
	fenceDetach  = "detach"
	fenceNetwork = "network"
	fencePower   = "power"
)

// sidecarGrace is how long a sidecar has to fence its volumes on a failed node.
const sidecarGrace = 30 * time.Second

// Offers implements Fences.
func (w *world) Offers([]string) (offers []volume.FenceOffer) {
	for _, driver := range slices.Sorted(maps.Keys(w.sidecars)) {
		if w.sidecars[driver] && w.policy.Drivers.IsCluster() {
			offers = append(offers, volume.FenceOffer{Sidecar: driver, Scope: volume.ScopeVolume, Patience: sidecarGrace})
		}
	}

	own := volume.FenceOffer{Name: w.fence}
	switch w.fence {
	case fenceDetach:
		own.Scope = volume.ScopeVolume
	case fenceNetwork:
		own.Scope = volume.ScopeDriver
		own.Reaches = func(node *v1.Node, source *v1.CSIPersistentVolumeSource) error {
			_, err := volume.NetworkFenceOf(node, source)
			return err
		}
	case fencePower:
		own.Scope = volume.ScopeMachine
		own.Obstacles = w.obstacles
	default:
		return offers
	}
	return append(offers, own)
}

// failedNodesOf returns the nodes for which health would have given these verdicts.
func failedNodesOf(verdicts []volume.Verdict) (nodes []string) {
	for _, v := range verdicts {
		if v.Source == volume.SourceNode && v.FailsFromNode() {
			nodes = append(nodes, v.Key.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}
