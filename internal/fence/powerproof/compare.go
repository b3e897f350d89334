package powerproof

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

// This file compares the machine that an agent names with the one that a Node reports. The power file chooses a node's
// device. The Node only confirms that choice or rules it out (ADR 53).

// IdentifiersOf lists what a Node reports about its machine: its UUID, its provider ID and its IP addresses.
func IdentifiersOf(node *v1.Node) []string {
	ids := []string{canonicalUUID(node.Status.NodeInfo.SystemUUID), node.Spec.ProviderID}
	for _, address := range node.Status.Addresses {
		if ip, err := netip.ParseAddr(address.Address); err == nil {
			ids = append(ids, ip.String())
		}
	}
	return slices.DeleteFunc(ids, func(id string) bool { return id == "" })
}

// NodeIndex returns the Nodes that have an identifier.
type NodeIndex func(id string) []*v1.Node

// IndexNodes returns an index that scans the nodes.
func IndexNodes(nodes []*v1.Node) NodeIndex {
	return func(id string) []*v1.Node {
		return slices.DeleteFunc(slices.Clone(nodes), func(node *v1.Node) bool { return !slices.Contains(IdentifiersOf(node), id) })
	}
}

// findOther returns the name of another Node with the identifier, or "".
func (nodes NodeIndex) findOther(node *v1.Node, id string) string {
	var names []string
	for _, other := range nodes(id) {
		if other.Name != node.Name {
			names = append(names, other.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return slices.Min(names)
}

// Compare returns what an agent's report shows about a method of a node: it switches the node's machine, another one, or
// that is not known. It is pure.
func (nodes NodeIndex) Compare(node *v1.Node, m power.Method, report agentspec.Report) Result {
	found, why := nodes.compareUUID(node, report.UUID)
	if report.ProviderID != "" {
		found, why = nodes.compareInstance(node, m, report)
	}

	// Without the right, the fence would fail only when it is needed.
	needsRight := found != WrongMachine && !report.Destroyed
	if needsRight && report.MaySwitch == agentspec.RightDenied {
		found = NotPermitted
		why = "may not switch the machine off and on: " + report.Remedy
	}

	return Result{Node: node.Name, Outcome: found, Reason: fmt.Sprintf("agent %s %s", m, why)}
}

// compareUUID compares the UUID that an agent names with the Node's. The text completes the sentence "agent NAME ...".
func (nodes NodeIndex) compareUUID(node *v1.Node, uuid string) (Outcome, string) {
	systemUUID := node.Status.NodeInfo.SystemUUID
	named := canonicalUUID(uuid)
	own := canonicalUUID(systemUUID)

	// Without SMBIOS, a kubelet reports /etc/machine-id, which has no dashes and which no platform knows.
	fromFirmware := own != "" && strings.Contains(systemUUID, "-")
	other := nodes.findOther(node, named)

	switch {
	case named == "":
		return Unproven, "reports no UUID, or a placeholder"
	case named == own && other != "":
		// Cloned machines share a UUID, so the device may be either's.
		return Unproven, fmt.Sprintf("names the UUID %s, which nodes %s and %s both have", uuid, node.Name, other)
	case named == own:
		return Passed, fmt.Sprintf("names the UUID %s, which only node %s has", uuid, node.Name)
	case other != "":
		return WrongMachine, "names the machine of node " + other
	case fromFirmware:
		return WrongMachine, fmt.Sprintf("names the UUID %s, but the Node has %s", uuid, systemUUID)
	}
	return Unproven, "names a UUID, but the Node has none from its firmware"
}

// compareInstance does the work of compareUUID for a cloud that names its machines by provider ID.
func (nodes NodeIndex) compareInstance(node *v1.Node, m power.Method, report agentspec.Report) (Outcome, string) {
	same, known := report.CompareProviderID(node.Spec.ProviderID)
	own, other := nodes.matchAddresses(node, report.Addresses)
	names := "names the machine " + report.ProviderID
	sharer := nodes.findOther(node, node.Spec.ProviderID)

	switch {
	case known && !same:
		return WrongMachine, names + ", but the Node has " + node.Spec.ProviderID
	case len(own) == 0 && other != "":
		return WrongMachine, "names a machine with the address of node " + other
	case sharer != "":
		return Unproven, fmt.Sprintf("%s, but nodes %s and %s have one provider ID", names, node.Name, sharer)
	case same && m.Pattern() == "":
		// The user has named this machine. A pattern would only repeat the Node's own ID, which shows nothing.
		return Passed, names + ", as the Node does"
	case same && len(own) > 0, slices.ContainsFunc(own, isPublic):
		// A private address counts only together with the ID, since a machine in another network may have it too.
		return Passed, names + ", which has the Node's address"
	case HasStoredReadOn(node, m) && (report.Destroyed || len(own) > 0):
		// A destroyed instance loses all its addresses, and a stopped one its public one. That is enough only if a leader
		// has seen this method proven in this boot.
		return Passed, names + ", which was proven while it ran"
	}

	return Unproven, names + ", but no address shows that it is the Node's"
}

// matchAddresses returns the addresses that only the node has, and the name of another Node that has one which the node
// lacks.
func (nodes NodeIndex) matchAddresses(node *v1.Node, addresses []string) (own []netip.Addr, otherNode string) {
	for _, address := range addresses {
		ip, err := netip.ParseAddr(address)
		if err != nil {
			continue
		}
		has := slices.Contains(IdentifiersOf(node), ip.String())
		other := nodes.findOther(node, ip.String())
		switch {
		case has && other == "":
			own = append(own, ip)
		case !has && other != "":
			otherNode = other
		}
	}

	return own, otherNode
}

var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// isPublic is false for an address that a machine in another network may have too.
func isPublic(ip netip.Addr) bool {
	return ip.IsGlobalUnicast() && !ip.IsPrivate() && !sharedAddressSpace.Contains(ip)
}
