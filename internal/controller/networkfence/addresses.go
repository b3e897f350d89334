package networkfence

import (
	"cmp"
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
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

// recordedAddresses returns the addresses of the node's unreleased fences, apart from those in own. An earlier leader may
// have read them from a CSIAddonsNode that is gone, and the node could still write from them.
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
	// Stated addresses make the published and the recorded ones needless, and a kubelet could forge the record.
	if len(addresses.Stated) == 0 {
		if err != nil {
			return nil, false, err
		}
		addresses.Seen = fenceaddress.Union(addresses.Seen, f.recordedAddresses(node, addresses.Own()))
	}

	cidrs, err = fenceaddress.Choose(addresses, f.allAddresses(), f.isLive(ctx))
	return cidrs, !addresses.IsComplete(), err
}

// checkSources returns the refusal that chooseAddresses would give for a source address that is shared. It reads only
// caches, so the forecast can use it.
func (f *Fencer) checkSources(node *v1.Node) error {
	addresses := f.addressesOf(node)
	var sharers []fenceaddress.Node
	for _, cidr := range addresses.SeenSources() {
		if name := f.findOtherNodeWith(cidr, node.Name); name != "" {
			sharers = append(sharers, fenceaddress.Node{Name: name, Interfaces: []string{cidr}})
		}
	}

	isAlwaysLive := func(string) (bool, error) { return true, nil }
	if err := addresses.CheckSources(sharers, isAlwaysLive); err != nil {
		return move.RefusalError{
			Reason: move.FenceNotTrusted, Detail: err.Error(),
			Remedy: "route the node's traffic to Ceph from an address of its own, then drain and reboot the node; if NAT replaces that address, state the one that Ceph sees in failover.fenceAddresses",
		}
	}

	return nil
}

// findOtherNodeWith returns the first node by name whose kubelet works and whose monitor reports an address, or "".
func (f *Fencer) findOtherNodeWith(cidr, except string) (first string) {
	for _, csiNode := range f.byAddress(cidr) {
		other, err := f.nodes.Get(csiNode.Name)
		if err == nil && other.Name != except && nodestate.Reported(other).KubeletReports() {
			first = min(cmp.Or(first, other.Name), other.Name)
		}
	}
	return first
}

// mustSpareLiveNodes refuses to block an address of another node whose kubelet responds.
func (f *Fencer) mustSpareLiveNodes(ctx context.Context, node string, cidrs []string) error {
	return fenceaddress.SpareLiveNodes(node, cidrs, f.allAddresses(), f.isLive(ctx))
}

// isLive returns the test for a node that may run pods, and would lose their volumes to a fence of its address.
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
