package placement

import (
	"slices"

	v1 "k8s.io/api/core/v1"
)

// Narrow returns those of the nodes that the pods might fit, given the sorted names of all nodes. It leaves out some that
// the pods' node selectors and volumes rule out, so a pod that is tied to its node costs little in a large cluster. The
// result must not be modified.
func (g *Group) Narrow(nodes []string) []string {
	require := func(key, value string) {
		if fewer := g.c.nodesWith(key, value); len(fewer) < len(nodes) {
			nodes = fewer
		}
	}

	for _, m := range g.members {
		for key, value := range m.pod.Spec.NodeSelector {
			require(key, value)
		}
		for _, c := range m.claims {
			for _, r := range c.requirements() {
				if r.Operator == v1.NodeSelectorOpIn && len(r.Values) == 1 {
					require(r.Key, r.Values[0])
				}
			}
		}
	}
	return nodes
}

// requirements returns requirements that every node must meet to reach the claim's volume. It may omit some, such as
// those of an in-tree volume, which may change in its translation.
func (c *claim) requirements() []v1.NodeSelectorRequirement {
	if c.recreated || c.pv == nil {
		return nil
	}
	if c.pv.Spec.CSI == nil && c.pv.Spec.Local == nil {
		return nil
	}
	if a := c.pv.Spec.NodeAffinity; a != nil && a.Required != nil && len(a.Required.NodeSelectorTerms) == 1 {
		return a.Required.NodeSelectorTerms[0].MatchExpressions
	}
	return nil
}

func (c *Cluster) nodesWith(key, value string) []string {
	byValue := c.labelled[key]
	if byValue == nil {
		byValue = map[string][]string{}
		for name, node := range c.nodes {
			if value, ok := node.Labels[key]; ok {
				byValue[value] = append(byValue[value], name)
			}
		}
		for _, names := range byValue {
			slices.Sort(names)
		}
		c.labelled[key] = byValue
	}
	return byValue[value]
}
