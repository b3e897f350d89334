package placement

import (
	"maps"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// FitsNewNode reports whether a node that replaces the pods' own could run them. They fit its size and its taints, so
// only what ties them to that one machine is in the way.
func (g *Group) FitsNewNode(own string) bool {
	node := g.c.nodes[own]
	if node == nil {
		return false
	}

	// The new node has the labels of the old one, apart from those that name that machine.
	replacement := &v1.Node{ObjectMeta: metav1.ObjectMeta{Labels: maps.Clone(node.Labels)}}
	maps.DeleteFunc(replacement.Labels, func(_, value string) bool { return value == own || value == node.Labels[v1.LabelHostname] })

	for _, m := range g.members {
		if !m.selects(replacement) {
			return false
		}
	}

	// A driver may mark a node's own disks with any label. One that no other node has counts only if it names a place.
	maps.DeleteFunc(replacement.Labels, func(key, value string) bool {
		isPlace := strings.HasSuffix(key, "zone") || strings.HasSuffix(key, "region")
		return !isPlace && !g.c.hasLabelBeside(own, key, value)
	})

	for _, m := range g.members {
		if m.filterVolumeBinding(replacement) != "" {
			return false
		}
	}
	return true
}

// hasLabelBeside reports whether a node other than own has a label.
func (c *Cluster) hasLabelBeside(own, key, value string) bool {
	for name, node := range c.nodes {
		if other, has := node.Labels[key]; has && other == value && name != own {
			return true
		}
	}
	return false
}
