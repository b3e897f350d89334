package networkfence

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Addresses is the operator's statement of where the storage sees the nodes. The zero value states
// nothing.
type Addresses struct{ stated fenceaddress.Stated }

// ParseAddresses reads entries of the forms InternalIP, NODE=ADDRESS and NODE=CIDR. A node may have several.
func ParseAddresses(entries []string) (Addresses, error) {
	stated, err := fenceaddress.Parse(entries)
	return Addresses{stated}, err
}

func cidrsOf(fences []volume.NetworkFence) (cidrs []string) {
	for _, fence := range fences {
		cidrs = append(cidrs, fence.CIDRs...)
	}
	return fenceaddress.Union(cidrs)
}

func (f *Fencer) addressesOf(node *v1.Node) fenceaddress.Node {
	csiNode, _ := f.csiNodes.Get(node.Name) // nil if it is missing
	return fenceaddress.Of(node, csiNode, f.cfg.Addresses.stated, f.published.of(node.Name).Clients)
}

func (f *Fencer) allAddresses() (all []fenceaddress.Node) {
	for _, node := range f.cachedNodes() {
		all = append(all, f.addressesOf(node))
	}
	return all
}

// recordedAddresses are those of the node's unreleased fences, except its own. An earlier leader may have read them
// from a CSIAddonsNode that is gone.
func (f *Fencer) recordedAddresses(node *v1.Node, own []string) []string {
	rec, _ := f.recordOf(node) // record reports an unreadable one
	if rec.Released {
		return nil
	}
	return slices.DeleteFunc(cidrsOf(rec.Fences), func(cidr string) bool { return slices.Contains(own, cidr) })
}

// chooseAddresses returns what to block. assumed is true if the storage may see the node at a further address.
func (f *Fencer) chooseAddresses(ctx context.Context, node *v1.Node) (cidrs []string, assumed bool, err error) {
	_, err = f.published.refresh(ctx, f.cachedNodes())
	addresses := f.addressesOf(node)
	if len(addresses.Stated) == 0 { // otherwise neither source is needed, and a kubelet could forge the second
		if err != nil {
			return nil, false, err
		}
		addresses.Seen = fenceaddress.Union(addresses.Seen, f.recordedAddresses(node, addresses.Own()))
	}
	cidrs, err = fenceaddress.Choose(addresses, f.allAddresses(), f.isLive(ctx))
	return cidrs, !addresses.IsComplete(), err
}

// mustSpareLiveNodes refuses to block an address of another node whose kubelet responds.
func (f *Fencer) mustSpareLiveNodes(ctx context.Context, node string, cidrs []string) error {
	return fenceaddress.SpareLiveNodes(node, cidrs, f.allAddresses(), f.isLive(ctx))
}

func (f *Fencer) isLive(ctx context.Context) fenceaddress.IsLive {
	return func(name string) (bool, error) {
		// Pods also run on a node with Ready=False, whatever its taints say.
		if other, _ := f.nodes.Get(name); other == nil || !nodestate.Reported(other).KubeletReports() {
			return false, nil
		}
		failed, err := f.leaseExpired(ctx, name)
		return !failed, err
	}
}
