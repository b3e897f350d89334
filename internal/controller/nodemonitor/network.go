package nodemonitor

import (
	"errors"
	"net/netip"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// serviceInterface has the address of every Service, on every node.
const serviceInterface = "kube-ipvs0"

// network returns the addresses from which the node can reach its storage. The monitor is on the pod network, so it
// reads them where the node's first process runs.
func (h *host) network() (*volume.NodeNetwork, error) {
	if !h.seesAllProcesses() {
		return nil, errors.New("the node's processes are not visible; the pod needs hostPID")
	}
	interfaces, err := interfacesIn(filepath.Join(h.proc, "1/ns/net"))
	if err != nil {
		return nil, err
	}
	sources, err := h.findCephSources(interfaces[serviceInterface])
	if err != nil {
		return nil, err
	}
	return &volume.NodeNetwork{
		BootID:     readLine(filepath.Join(h.proc, "1/root/proc/sys/kernel/random/boot_id")),
		Interfaces: sourceAddresses(interfaces), Clients: h.rbdClients(), Sources: sources,
	}, nil
}

// sourceAddresses returns those that the kernel may choose for a connection, given each interface's in their order.
func sourceAddresses(interfaces map[string][]netip.Prefix) []string {
	sources := sets.New[string]()
	for name, addresses := range interfaces {
		addresses = slices.DeleteFunc(addresses, func(a netip.Prefix) bool { return name == serviceInterface || !a.Addr().IsGlobalUnicast() })
		for i, a := range addresses {
			if !isFloating(a, addresses[:i]) {
				sources.Insert(a.Addr().String())
			}
		}
	}
	return sets.List(sources)
}

// isFloating recognizes what kube-vip or keepalived add to an interface, and will add on another node after a failure.
// IPv4 prefers the first address of a subnet as the source. IPv6 has no such order.
func isFloating(address netip.Prefix, earlier []netip.Prefix) bool {
	return address.Addr().Is4() && slices.ContainsFunc(earlier, func(first netip.Prefix) bool {
		hasNoSubnetOfItsOwn := address.IsSingleIP() || address.Masked() == first.Masked()
		return hasNoSubnetOfItsOwn && first.Contains(address.Addr())
	})
}
