package budget

import (
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// HoldTimeout is how long a move may take to hold its node. After that, a node without the taint is one
// whose evictions are denied, and must not keep other nodes from being held.
const HoldTimeout = time.Minute

// Held returns the nodes that are held or about to be, since nodes that fail together are handled before any is
// held. The set is read-only.
func (b *Budget) Held() sets.Set[string] { return b.held }

// expectHold counts the node of a move as held until its taint has had time to show.
func (b *Budget) expectHold(g Grant) {
	justBegun := g.Moving && b.seen.Now.Sub(g.MovingSince) < HoldTimeout
	if justBegun && !b.seen.StateOf(g.Node).Deleted() {
		b.held.Insert(g.Node)
	}
}

// CheckHeldNodes makes a move wait that would hold one node too many. Nodes that are not Ready do not count: they
// accept no pods anyway, and their repair may take long.
func (b *Budget) CheckHeldNodes(r Request) move.Findings { return b.CheckHeldNodesAmong(b.held, r) }

// CheckHeldNodesAmong is CheckHeldNodes for a caller that knows of more holds.
func (b *Budget) CheckHeldNodesAmong(held sets.Set[string], r Request) move.Findings {
	counted := slices.DeleteFunc(sets.List(held), func(name string) bool { return !b.seen.StateOf(name).Ready() })
	if b.limit == NoLimit || len(counted) < b.limit {
		return nil
	}
	return move.Findings{{Reason: move.HoldLimit, Detail: fmt.Sprintf("the move would hold node %s, but these Ready nodes are already held: %s. The limit is %d (--max-failing-nodes=%s)",
		r.Node, text.Names(counted), b.limit, b.limits.MaxFailingNodes.String())}}
}
