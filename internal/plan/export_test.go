package plan

import (
	"fmt"
	"slices"
	"time"
)

// CheckShortcuts makes a plan, and compares what it has remembered or skipped with the answers of a full search.
func CheckShortcuts(s Snapshot, now time.Time) error {
	p := planCluster(s, now)
	for _, first := range p.nodes {
		for _, n := range first.stages() {
			for handle, cl := range n.closures {
				if !cl.equals(findClosure(p.clusterView, n, handle)) {
					return fmt.Errorf("the closure of %s on node %s is outdated, or that of another volume", handle, n.name)
				}
			}

			for _, pod := range n.pods {
				g := podGroup{pod}
				for _, name := range p.nodeNames {
					fits := g.misfit(p.clusterView, g.filters(p.clusterView, nil), name) == ""
					if fits && !slices.Contains(p.candidates.of(g), name) {
						return fmt.Errorf("node %s can run pod %s, and is no candidate", name, pod.pod.Name)
					}
				}
			}
		}
	}
	return nil
}
