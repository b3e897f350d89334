package volume

import "slices"

// NodeEvidence is what is known of nodes besides their Leases. Its lists are sorted.
type NodeEvidence struct {
	// Unanswered are the nodes that may have failed, and whose kubelets' ports do not answer.
	Unanswered []string
	// Silent are those of them that are silent while most nodes renew their Leases and answer.
	Silent []string
	// ReadsOff are those of them that a proven power device reads as off.
	ReadsOff []string
	// Returning are the nodes that have failed in silence, and are neither among Silent nor Ready again.
	Returning []string
	// Filtered are the nodes that work, and whose ports cannot be reached.
	Filtered []string
}

// IsSilent reports whether a node is among Silent.
func (e NodeEvidence) IsSilent(node string) bool { return hasSorted(e.Silent, node) }

// SilentFailures returns the nodes that count against the limit on silent nodes. A returning node does only if it is
// empty: it then opens no circuit breaker, and nothing is fenced that answers.
func (e NodeEvidence) SilentFailures(hasPods func(node string) bool) []string {
	empty := slices.DeleteFunc(slices.Clone(e.Returning), hasPods)
	return slices.Sorted(slices.Values(slices.Concat(e.Silent, empty)))
}

// IsReadOff reports whether a node is among ReadsOff.
func (e NodeEvidence) IsReadOff(node string) bool { return hasSorted(e.ReadsOff, node) }

func hasSorted(names []string, name string) bool {
	_, found := slices.BinarySearch(names, name)
	return found
}
