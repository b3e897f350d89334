package plantest

import (
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The fences that a world can have, as in "policy fence=network". Any other name means none.
const (
	FenceDetach  = "detach"
	FenceNetwork = "network"
	FencePower   = "power"
)

// SidecarGrace is how long a sidecar has to fence its volumes on a failed node.
const SidecarGrace = 30 * time.Second

// Offers implements Fences.
func (w *World) Offers([]string) (offers []volume.FenceOffer) {
	for _, driver := range slices.Sorted(maps.Keys(w.Sidecars)) {
		if w.Sidecars[driver] && w.Policy.Drivers.IsCluster() {
			offers = append(offers, volume.FenceOffer{Sidecar: driver, Scope: volume.ScopeVolume, Patience: SidecarGrace})
		}
	}

	own := volume.FenceOffer{Name: w.Fence}
	switch w.Fence {
	case FenceDetach:
		own.Scope = volume.ScopeVolume
	case FenceNetwork:
		own.Scope = volume.ScopeDriver
		own.Reaches = func(node *v1.Node, source *v1.CSIPersistentVolumeSource) error {
			_, err := volume.NetworkFenceOf(node, source)
			return err
		}
	case FencePower:
		own.Scope = volume.ScopeMachine
		own.Obstacles = w.Obstacles
	default:
		return offers
	}
	return append(offers, own)
}

// FailedNodesOf returns the nodes for which health would have given these verdicts.
func FailedNodesOf(verdicts []volume.Verdict) (nodes []string) {
	for _, v := range verdicts {
		if v.Source == volume.SourceNode && v.FailsFromNode() {
			nodes = append(nodes, v.Key.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}
