package budget

import (
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/util/intstr"
)

// NoLimit is the limit of a domain in which any number of nodes may fail.
const NoLimit = -1

// Domain is a set of nodes whose failures count together.
type Domain struct {
	Nodes int
	// Failing has the names of the failing nodes, in order.
	Failing []string
	Limit   int
	// Silent are nodes whose ports are silent, in order. Those that fail count against SilentLimit instead.
	Silent      []string
	SilentLimit int
	// HasLostVolumes is true if a node that is up is among them.
	HasLostVolumes bool
}

// nodeLimit returns how many of the nodes may fail at once. It is at least one, and else below half: the other
// nodes could not run all the pods, and such an outage is unlikely to be caused by the nodes.
func nodeLimit(share intstr.IntOrString, nodes int) int {
	allowed, _ := intstr.GetScaledValueFromIntOrPercent(&share, nodes, false) // an invalid share gives 0
	return max(1, min(allowed, (nodes-1)/2))
}

// MayPark reports whether so many fenced nodes need not count as failing. They do unless more than half of all nodes
// would still work after as many further failures as the limits allow.
func (l Limits) MayPark(nodes, fenced int) bool {
	others := nodes - fenced
	limit := nodeLimit(l.MaxFailingNodes, others)
	working := others - max(limit, silentLimit(l.MaxSilentNodes, others, limit))
	return 2*working > nodes
}

// silentLimit returns how many silent nodes may fail at once. Without a share of their own, it is the usual limit.
func silentLimit(share intstr.IntOrString, nodes, limit int) int {
	if share == (intstr.IntOrString{}) {
		return limit
	}
	return nodeLimit(share, nodes)
}

// exceedsWith reports whether too many nodes would fail if some more did that are not silent. Together, the two
// kinds stay within the higher limit.
func (d Domain) exceedsWith(more int) bool {
	if d.Limit == NoLimit {
		return false
	}
	all, silent := len(d.Failing)+more, d.countSilent()
	return all-silent > d.Limit || silent > d.SilentLimit || all > max(d.Limit, d.SilentLimit)
}

func (d Domain) countSilent() (n int) {
	for _, node := range d.Silent {
		if d.has(node) {
			n++
		}
	}
	return n
}

// describeSilent continues a sentence about the limit, if the other limit matters too.
func (d Domain) describeSilent() string {
	if n := d.countSilent(); n > 0 {
		return fmt.Sprintf("; %d are silent, and %d may be (--max-silent-nodes, failover.maxSilentNodes in the chart)", n, d.SilentLimit)
	}
	return ""
}

func (d Domain) has(node string) bool {
	_, found := slices.BinarySearch(d.Failing, node)
	return found
}
