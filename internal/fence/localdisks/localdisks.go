// Package localdisks finds the data that a machine loses when it is stopped. The power fence spares such a machine, and
// status does not advise switching it off.
package localdisks

import (
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
)

// ErasedByPlatform reports whether the node runs where a stop usually erases the machine's own disks.
func ErasedByPlatform(node *v1.Node) bool {
	platform, _, _ := strings.Cut(node.Spec.ProviderID, "://")
	return catalog.GroupOf(node).TerminatesStopped || slices.Contains([]string{"aws", "gce", "azure"}, platform)
}

type label struct{ key, value string }

// Volumes has the PersistentVolumes that may hold data, by each node label that their node affinity requires.
type Volumes map[label][]*v1.PersistentVolume

// Index sorts volumes by the node labels that they require. It leaves out those that were never claimed.
func Index(volumes []*v1.PersistentVolume) Volumes {
	pinned := Volumes{}
	for _, pv := range volumes {
		hasAffinity := pv.Spec.NodeAffinity != nil && pv.Spec.NodeAffinity.Required != nil
		if pv.Spec.ClaimRef == nil || !hasAffinity {
			continue
		}

		for _, term := range pv.Spec.NodeAffinity.Required.NodeSelectorTerms {
			for _, required := range slices.Concat(term.MatchExpressions, term.MatchFields) {
				// A zone or a region is no machine.
				namesArea := strings.HasSuffix(required.Key, "zone") || strings.HasSuffix(required.Key, "region")
				if required.Operator != v1.NodeSelectorOpIn || namesArea {
					continue
				}
				for _, value := range required.Values {
					key := label{required.Key, value}
					pinned[key] = append(pinned[key], pv)
				}
			}
		}
	}

	return pinned
}

// LocalTo returns the sorted names of the volumes on a node's own disks. A CSI volume is one if it requires a label
// that names the machine.
func (p Volumes) LocalTo(node *v1.Node) (names []string) {
	labels := []label{{"metadata.name", node.Name}}
	for key, value := range node.Labels {
		labels = append(labels, label{key, value})
	}

	for _, l := range labels {
		namesMachine := slices.Contains([]string{node.Name, node.Labels[v1.LabelHostname], path.Base(node.Spec.ProviderID)}, l.value)
		for _, pv := range p[l] {
			isLocal := pv.Spec.Local != nil || pv.Spec.HostPath != nil
			if namesMachine || isLocal {
				names = append(names, pv.Name)
			}
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}
