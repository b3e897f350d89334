package initcmd

import v1 "k8s.io/api/core/v1"

// hosts has the nodes that can take a pod with a volume. Without its index, each local volume would be compared with
// all of them.
type hosts struct {
	all     []*v1.Node
	byLabel map[nodeLabel][]*v1.Node
}

type nodeLabel struct{ key, value string }

func indexHosts(machines []machine) hosts {
	h := hosts{byLabel: map[nodeLabel][]*v1.Node{}}
	for _, m := range machines {
		if m.platform.name == serverless.name {
			continue
		}

		h.all = append(h.all, m.Node)
		for key, value := range m.Labels {
			label := nodeLabel{key, value}
			h.byLabel[label] = append(h.byLabel[label], m.Node)
		}
	}
	return h
}

// candidates returns the hosts with the rarest label that the selectors require. No other host matches them all.
func (h hosts) candidates(selectors []*v1.NodeSelector) []*v1.Node {
	fewest := h.all
	for _, selector := range selectors {
		for _, label := range requiredLabels(selector) {
			if nodes := h.byLabel[label]; len(nodes) < len(fewest) {
				fewest = nodes
			}
		}
	}
	return fewest
}

// requiredLabels returns labels that every matching node has. It leaves out alternatives: several terms, or several values.
func requiredLabels(selector *v1.NodeSelector) (labels []nodeLabel) {
	if len(selector.NodeSelectorTerms) != 1 {
		return nil
	}

	for _, r := range selector.NodeSelectorTerms[0].MatchExpressions {
		if r.Operator == v1.NodeSelectorOpIn && len(r.Values) == 1 {
			labels = append(labels, nodeLabel{r.Key, r.Values[0]})
		}
	}
	return labels
}
