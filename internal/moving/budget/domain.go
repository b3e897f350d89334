package budget

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
)

// NoLimit is the limit of a domain in which any number of nodes may fail.
const NoLimit = -1

// Count is a set of nodes whose failures count together. Its lists are sorted.
type Count struct {
	// Nodes is the number of the nodes that work, and of those in Failing.
	Nodes   int
	Failing []string
	// Silent are nodes whose ports are silent. Those that fail count against their own limit.
	Silent []string
	// Excluded are further nodes that have failed earlier. They count only against the majority.
	Excluded []string
}

// with returns the count in which a node fails too, unless it has failed earlier.
func (c Count) with(node string) Count {
	if !slices.Contains(c.Excluded, node) {
		c.Failing = union(c.Failing, []string{node})
	}
	return c
}

// including returns the count in which some of the excluded nodes are failing nodes again.
func (c Count) including(selects func(node string) bool) Count {
	all := c.Excluded
	c.Excluded = nil
	var selected []string
	for _, node := range all {
		if selects(node) {
			selected = append(selected, node)
		} else {
			c.Excluded = append(c.Excluded, node)
		}
	}

	c.Nodes += len(selected)
	c.Failing = union(c.Failing, selected)
	return c
}

// without returns the count in which some of the failing nodes work. Their names are sorted.
func (c Count) without(working []string) Count {
	c.Failing = slices.DeleteFunc(slices.Clone(c.Failing), func(node string) bool { return contains(working, node) })
	return c
}

// lacksMajorityWith reports whether at most half of all nodes would work if some more failed. One of two nodes may fail.
func (c Count) lacksMajorityWith(more int) bool {
	down := len(c.Failing) + len(c.Excluded) + more
	return down > 1 && 2*down >= c.Nodes+len(c.Excluded)
}

// Domain is a Count with its limits.
type Domain struct {
	Count
	Limit, SilentLimit int
	// Lost are the failing nodes that are up, and have lost a volume.
	Lost []string
	// StorageIsDown is true if the storage as a whole seems to have failed. That exceeds every limit but NoLimit.
	StorageIsDown bool
	// LastFailure is when the latest of the failing nodes failed.
	LastFailure time.Time
}

// newDomain applies the operator's shares to a count. Unless more than half of all nodes work, no node is excluded.
func newDomain(c Count, maxFailing, maxSilent intstr.IntOrString) Domain {
	// Otherwise a cause that takes one node after another would never exceed the limit.
	if c.lacksMajorityWith(0) {
		c = c.including(func(string) bool { return true })
	}
	return Domain{Count: c, Limit: nodeLimit(maxFailing, c.Nodes), SilentLimit: nodeLimit(cmp.Or(maxSilent, maxFailing), c.Nodes)}
}

// nodeLimit returns how many of the nodes may fail at once. It is at least one, and else below half: the other
// nodes could not run all the pods, and such an outage is unlikely to be caused by the nodes.
func nodeLimit(share intstr.IntOrString, nodes int) int {
	allowed, _ := intstr.GetScaledValueFromIntOrPercent(&share, nodes, false) // an invalid share gives 0
	return max(1, min(allowed, (nodes-1)/2))
}

// exceedsLimit reports whether too many nodes fail. Together, silent nodes and others stay within the higher limit.
func (d Domain) exceedsLimit() bool {
	if d.Limit == NoLimit {
		return false
	}
	if d.StorageIsDown {
		return true
	}

	all := len(d.Failing)
	silent := d.countSilent()
	return all-silent > d.Limit || silent > d.SilentLimit || all > max(d.Limit, d.SilentLimit) || d.lacksMajorityWith(0)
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

// DescribeFull explains why no further node may fail.
func (d Domain) DescribeFull(maxFailing intstr.IntOrString) string {
	if len(d.Excluded) > 0 && d.lacksMajorityWith(1) {
		down := union(d.Failing, d.Excluded)
		return fmt.Sprintf("%d of %d nodes are down already (%s), and more than half must work", len(down), d.Nodes+len(d.Excluded), text.Names(down))
	}
	return fmt.Sprintf("%d of %d are failing already (%s), and that is the limit (--max-failing-nodes=%s)", len(d.Failing), d.Nodes, text.Names(d.Failing), maxFailing.String())
}

func (d Domain) has(node string) bool { return contains(d.Failing, node) }
