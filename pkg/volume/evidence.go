package volume

import (
	"slices"
	"time"
)

// NodeEvidence is what is known of nodes besides their Leases. Its lists are sorted.
type NodeEvidence struct {
	// Unanswered are the nodes that may have failed, and whose kubelets' ports do not answer.
	Unanswered []string
	// Silent are those of them that are silent while most nodes renew their Leases and answer.
	Silent []string
	// ReadsOff are those of them that a proven power device reads as off.
	ReadsOff []string
	// DeviceChecked are those of them whose power devices this process has checked, and has read since.
	DeviceChecked []string
	// Filtered are the nodes that work, and whose ports cannot be reached.
	Filtered []string
	// Alive has the nodes whose Leases are late, and whose pods probably still work.
	Alive map[string]SignOfLife
	// Machines has the nodes whose Leases are late, once the probes of their ports have shown whether their machines run.
	Machines map[string]Machine
	// Reconnecting are the nodes whose kubelets run, and stopped renewing their Leases together with a node of Unanswered.
	// They have probably used the API server of that machine.
	Reconnecting []string
	// Rebooting has the nodes that have announced a shutdown, with the time by which they would be back from a reboot.
	Rebooting map[string]time.Time
	// SinceStandby is true if this process had observed the nodes without a gap before it became the leader.
	SinceStandby bool
}

// Machine is what the kubelet's port shows of the machine of a node that does not renew its Lease.
type Machine struct {
	// Answers is true if its kernel accepts or refuses connections, whatever has become of the kubelet.
	Answers bool
	// WasSilent is true if it may have been silent at any time since the Lease became late.
	WasSilent bool
	// SilentSince is when it stopped answering, if it is silent while the other nodes answer. It is zero otherwise.
	SilentSince time.Time
	// Rebooted is true if it was silent for ten seconds, and refuses connections since. It has then most likely started
	// again without its kubelet, and runs no pod.
	Rebooted bool
}

// SignOfLife is what the kubelet's port shows of a node that does not renew its Lease.
type SignOfLife struct {
	// KubeletAnswers is true if the kubelet answers a TLS hello, and false if the machine refuses the connection.
	KubeletAnswers bool
	// FailsAt is when the node's time to reconnect ends. It is zero unless Ready is Unknown and the node gets such a time.
	FailsAt time.Time
}

// IsRebooting reports whether a node is among Rebooting.
func (e NodeEvidence) IsRebooting(node string) bool { return !e.Rebooting[node].IsZero() }

// IsSilent reports whether a node is among Silent.
func (e NodeEvidence) IsSilent(node string) bool { return hasSorted(e.Silent, node) }

// IsReadOff reports whether a node is among ReadsOff.
func (e NodeEvidence) IsReadOff(node string) bool { return hasSorted(e.ReadsOff, node) }

func hasSorted(names []string, name string) bool {
	_, found := slices.BinarySearch(names, name)
	return found
}
