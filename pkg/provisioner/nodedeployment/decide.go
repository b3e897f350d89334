package nodedeployment

import (
	storagev1 "k8s.io/api/storage/v1"
)

// decision is what a node does with a claim.
type decision int

const (
	// ignore: the claim belongs to another node, or this node may not acquire it.
	ignore decision = iota
	// provision: the claim belongs to this node.
	provision
	// compete: the first node to annotate the claim gets it.
	compete
)

// situation is the input of decide.
type situation struct {
	// node is this node. selected is the claim's selected node, if any.
	node, selected string
	// class is nil if the claim's StorageClass is not in the cache.
	class *storagev1.StorageClass
	// immediate is Config.Immediate.
	immediate bool
	// admitted is true if the class allows this node's segment.
	admitted bool
}

// decide assigns a claim to its selected node regardless of the class: provisioning reports any mismatch.
func decide(s situation) decision {
	switch {
	case s.selected == s.node:
		return provision
	case s.selected != "", s.class == nil, !s.immediate, !s.admitted:
		return ignore
	case s.class.VolumeBindingMode != nil && *s.class.VolumeBindingMode != storagev1.VolumeBindingImmediate:
		return ignore
	default:
		return compete
	}
}
