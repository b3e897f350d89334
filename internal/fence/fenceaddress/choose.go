package fenceaddress

import (
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Node has all that is known of one node's addresses, as CIDRs.
type Node struct {
	Name string
	// Internal and External are the InternalIPs and ExternalIPs in the Node's status.
	Internal, External []string
	// Interfaces are the addresses of the node's interfaces, as the node monitor last reported them.
	Interfaces []string
	// Stated are the addresses that --fence-addresses gives for the node.
	Stated []string
	// Seen are the addresses at which the storage has seen a client of the node. They are samples, and others may exist.
	Seen []string

	// Sources are the local addresses of the node's connections to the storage, in this boot.
	Sources []string
	// declared is true if the operator vouches for the node's addresses with --fence-addresses.
	declared bool
	// reported is true if Interfaces were reported in this boot.
	reported bool
	// unreadable is why an address that csi-addons has published cannot be read, or nil.
	unreadable error
}

// Of collects the addresses of a node. csiNode may be nil.
func Of(node *v1.Node, csiNode *storagev1.CSINode, stated Stated, published Clients) Node {
	n := Node{
		Name:       node.Name,
		Internal:   InStatus(node, v1.NodeInternalIP),
		External:   InStatus(node, v1.NodeExternalIP),
		Stated:     stated.ByNode[node.Name],
		Seen:       published.CIDRs,
		unreadable: published.Err,
	}
	n.declared = stated.InternalIP || len(n.Stated) > 0

	for _, network := range reportedNetworks(csiNode) {
		// Most addresses survive a reboot, so an old report is better than none.
		n.Interfaces = Union(n.Interfaces, singleAddresses(network.Interfaces))
		if network.BootID == node.Status.NodeInfo.BootID {
			n.reported = true
			n.Seen = Union(n.Seen, singleAddresses(network.Clients))
			n.Sources = Union(n.Sources, singleAddresses(network.Sources))
		}
	}

	return n
}

// reportedNetworks returns what the node monitors of all drivers report, since they see the same interfaces.
func reportedNetworks(csiNode *storagev1.CSINode) (networks []*volume.NodeNetwork) {
	for _, report := range volume.NodeReportsOf(csiNode) {
		if report.Network != nil {
			networks = append(networks, report.Network)
		}
	}
	return networks
}

// singleAddresses returns addresses as CIDRs. It drops ranges, by which a node could have a whole network blocked.
func singleAddresses(addresses []string) (cidrs []string) {
	for _, address := range addresses {
		if cidr, err := parseCIDR(address); err == nil && !strings.Contains(address, "/") {
			cidrs = append(cidrs, cidr)
		}
	}
	return cidrs
}

// Union returns the CIDRs of all lists, sorted.
func Union(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

// Own returns the addresses that the node reports as its own. Other nodes may have some of them too.
func (n Node) Own() []string { return Union(n.Internal, n.Interfaces) }

// Known returns the addresses at which the storage is known to see the node.
func (n Node) Known() []string { return Union(n.Stated, n.Seen) }

// All returns the addresses at which the storage may see the node.
func (n Node) All() []string { return Union(n.Own(), n.Known(), n.Sources, n.External) }

// IsListed reports whether the operator or the node monitor has listed all of the node's addresses. Samples are no list.
func (n Node) IsListed() bool { return n.declared || n.reported }

// IsComplete reports whether the storage is unlikely to see the node at a further address. That takes the operator's
// word, or the monitor's list together with a sample, since only a sample shows that there is no NAT.
func (n Node) IsComplete() bool {
	if findOutside(n.Seen, Union(n.Own(), n.Stated)) != "" {
		return false
	}

	confirmed := n.reported && len(n.Seen) > 0
	return n.declared || confirmed
}

// findOutside returns one of cidrs that none of within covers, or "".
func findOutside(cidrs, within []string) string {
	for _, cidr := range cidrs {
		if Overlap([]string{cidr}, within) == "" {
			return cidr
		}
	}
	return ""
}

// IsLive reports whether a node would be harmed by a fence of its address.
type IsLive func(node string) (bool, error)

// Choose returns what a fence of the node blocks: every address that it may use. One that a live node has too, as that
// of docker0, is left out. If the storage sees the node at such an address, no fence is possible.
func Choose(n Node, all []Node, isLive IsLive) ([]string, error) {
	if err := n.checkKnown(all); err != nil {
		return nil, err
	}
	if err := n.CheckSources(all, isLive); err != nil {
		return nil, err
	}

	// These addresses must be blocked. If a live node shares one, the fence would take its volumes away too.
	needed := n.Known()
	if len(needed) == 0 {
		needed = n.Internal
	}
	if err := SpareLiveNodes(n.Name, needed, all, isLive); err != nil {
		return nil, err
	}

	// The storage may see the node at any other interface too, and the node would go on writing from one that is left open.
	var own []string
	for _, cidr := range n.Own() {
		other, err := findLiveSharer(n.Name, cidr, all, isLive)
		if err != nil {
			return nil, err
		}
		if other == "" {
			own = append(own, cidr)
		}
	}

	return Union(needed, own, n.SeenSources()), nil
}

// checkKnown fails if the storage probably sees the node at an address that nothing names.
func (n Node) checkKnown(all []Node) error {
	if n.unreadable != nil && len(n.Stated) == 0 {
		return n.unreadable
	}

	if n.declared || len(n.Seen) > 0 {
		return nil
	}

	// Nothing is known of this node. If the storage sees another node at an unexpected address, as on a storage network, it
	// probably sees this one there too, and the fence would block addresses that the node does not use.
	for _, other := range all {
		// What would be blocked of the other node, if as little were known of it.
		blocked := other.Internal
		if len(n.Interfaces) > 0 {
			blocked = other.Own()
		}
		if missed := findOutside(other.Known(), blocked); missed != "" {
			return fmt.Errorf("the addresses at which the storage sees node %[1]s are unknown, and it sees node %[2]s at %[3]s, not at its InternalIP. "+
				"State each with --fence-addresses=%[1]s=ADDRESS", n.Name, other.Name, missed)
		}
	}

	return nil
}

// SpareLiveNodes fails if a live node other than the named one has one of the addresses.
func SpareLiveNodes(node string, cidrs []string, all []Node, isLive IsLive) error {
	for _, cidr := range cidrs {
		other, err := findLiveSharer(node, cidr, all, isLive)
		if err != nil {
			return err
		}
		if other != "" {
			return fmt.Errorf("node %s has the address %s too, and would lose its volumes. "+
				"If the storage sees the nodes at different addresses, state them with --fence-addresses. Otherwise drain and shut down node %[1]s", other, cidr)
		}
	}
	return nil
}

// findLiveSharer returns a live node, other than the named one, that may have an address, or "".
func findLiveSharer(node, cidr string, all []Node, isLive IsLive) (string, error) {
	for _, other := range all {
		if other.Name == node || Overlap([]string{cidr}, other.All()) == "" {
			continue
		}
		if live, err := isLive(other.Name); err != nil || live {
			return other.Name, err
		}
	}
	return "", nil
}
