package networkfence

import (
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// The reasons of events.
const (
	// ReasonAddressesAssumed is on a Node that may have more addresses than are fenced, and on
	// the CSIDriver if that applies to all nodes.
	ReasonAddressesAssumed = "FenceAddressesAssumed"
	// ReasonNotStored is on a Node whose fence could not be written to the ConfigMap.
	ReasonNotStored = "FenceNotStored"
	// ReasonNodeDeleted is the event on a Node that was deleted while it was cut off.
	ReasonNodeDeleted = "DeletedWhileFenced"
	// ReasonAddressFenced is on a Node that is held because its address is fenced for another Node.
	ReasonAddressFenced = "AddressFenced"
	// ReasonLifted is on a deleted Node whose fence was lifted.
	ReasonLifted = "FenceLifted"
	// ReasonLiftFailed is on a deleted Node whose fence could not be lifted.
	ReasonLiftFailed = "UnfenceFailed"
	// ReasonMachineOffIgnored is on the ConfigMap if its annotation names no deleted Node with a fence.
	ReasonMachineOffIgnored = "MachineOffIgnored"
)

// stateAddresses is the remedy for unknown addresses.
const stateAddresses = "Run the node monitor and create a NetworkFenceClass, or state all addresses of each node with --fence-addresses"

func (f *Fencer) warn(node, reason, format string, args ...any) {
	f.cfg.Recorder.Eventf(kube.NodeReference(node), v1.EventTypeWarning, reason, format, args...)
}
