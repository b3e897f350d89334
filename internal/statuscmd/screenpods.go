package statuscmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/internal/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

var (
	failures = map[status.Failure]string{status.LostPath: "lost path", status.DeadNode: "dead node"}
	ways     = map[status.Way]string{status.Eviction: "eviction", status.Fence: "fence", status.PowerFence: "power fence", status.MachineOff: "machine off"}
)

func (sc screen) showProtection(s status.Status, about subject) {
	where := "in all namespaces"
	switch {
	case about.node != "":
		where = "on node " + about.node
	case about.namespace != "":
		where = "in namespace " + about.namespace
	}
	sc.heading(fmt.Sprintf("Stateful pods %s: %d", where, s.Protection.Pods))
	if s.Protection.Pods > 0 {
		sc.showCoverage(status.LostPath, s.Protection.LostPath, s.Protection.Pods)
		sc.showCoverage(status.DeadNode, s.Protection.DeadNode, s.Protection.Pods)
	}
	if other := s.Elsewhere; other.Pods > 0 {
		sc.linef("  Other namespaces have %s more, of which %s are protected against a lost path and %s against a dead node: add -A",
			other.Pods, other.LostPath.Protected, other.DeadNode.Protected)
	}
	if len(s.Pods) > 0 && (sc.wide || about.node != "") {
		sc.showTable(s.Pods)
	}
	sc.showBlocked(s.Pods)
}

func (sc screen) showCoverage(failure status.Failure, c status.Coverage, pods int) {
	color, observed := green, ""
	if unprotected(c) > 0 {
		color = red
	}
	if c.Observed > 0 {
		color, observed = yellow, fmt.Sprintf("; enforce would protect %d more", c.Observed)
	}
	sc.linef("  Protected against a %s:\t%s%s", failures[failure], sc.paint(color, fmt.Sprintf("%d of %d", c.Protected, pods)), observed)
}

func (sc screen) showTable(pods []status.Pod) {
	sc.linef("\n  POD\tNODE\t%s\t%s", sc.paint(normal, "LOST PATH"), "DEAD NODE")
	for _, p := range pods {
		sc.linef("  %s/%s\t%s\t%s\t%s", p.Namespace, p.Name, p.Node, sc.summarize(p.LostPath), sc.summarize(p.DeadNode))
	}
}

func (sc screen) summarize(o status.Outcome) markup {
	if !o.Protected() && !o.Observed {
		return sc.paint(red, "stays: "+o.Reason)
	}
	color, text := green, "moves"
	if o.Observed {
		color, text = yellow, "would move"
	}
	if text += " (" + cmp.Or(ways[o.Way], string(o.Way)) + ")"; o.Result == status.Delayed {
		text += " after a wait"
	}
	return sc.paint(color, text)
}

// group is the pods that one reason keeps from moving.
type group struct {
	example  status.Outcome
	pods     []string
	failures []string
}

// showBlocked groups the unprotected pods by reason, the largest group first.
func (sc screen) showBlocked(pods []status.Pod) {
	groups := map[string]*group{}
	for _, p := range pods {
		for i, o := range [...]status.Outcome{p.LostPath, p.DeadNode} {
			if o.Protected() || o.Observed {
				continue
			}
			g := cmp.Or(groups[o.Reason], &group{example: o})
			groups[o.Reason] = g
			if name := p.Namespace + "/" + p.Name; len(g.pods) == 0 || g.pods[len(g.pods)-1] != name {
				g.pods = append(g.pods, name)
			}
			if failure := failures[[...]status.Failure{status.LostPath, status.DeadNode}[i]]; !slices.Contains(g.failures, failure) {
				g.failures = append(g.failures, failure)
			}
		}
	}
	if len(groups) == 0 {
		return
	}
	sorted := slices.SortedFunc(maps.Values(groups), func(a, b *group) int {
		return cmp.Or(len(b.pods)-len(a.pods), cmp.Compare(a.example.Reason, b.example.Reason))
	})
	sc.heading("Not protected")
	for _, g := range firstRows(sc, sorted) {
		color := red
		if move.IsChosen(move.Reason(g.example.Reason)) {
			color = normal
		}
		sc.linef("  %s (%s), %s: %s", sc.paint(color, g.example.Reason), strings.Join(g.failures, ", "), count(len(g.pods), "pod"), screen{}.names(g.pods))
		sc.explain(g.example)
	}
	sc.showOmitted("", len(sorted))
}

func (sc screen) explain(o status.Outcome) {
	if o.Message != "" {
		sc.linef("      Why: %s", o.Message)
	}
	if o.Remedy != "" {
		sc.linef("      Remedy: %s", o.Remedy)
	}
}

func (sc screen) showPod(s status.Status, about subject) {
	if len(s.Pods) == 0 {
		sc.heading(fmt.Sprintf("Pod %s/%s is not known to run on a node now", about.namespace, about.pod))
		return
	}
	p := s.Pods[0]
	sc.heading(fmt.Sprintf("Pod %s/%s on node %s", p.Namespace, p.Name, p.Node))
	sc.linef("  If the node lost its path to the storage now, the pod %s", sc.summarize(p.LostPath))
	sc.explain(p.LostPath)
	sc.linef("  If the node died now, the pod %s", sc.summarize(p.DeadNode))
	sc.explain(p.DeadNode)
}
