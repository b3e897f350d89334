package powerfence

import (
	"fmt"
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/catalog"
)

// localDisks is what an entry says about the machine's own disks when it is switched off.
type localDisks string

const (
	disksKept   localDisks = "kept"
	disksErased localDisks = "erased"
	// disksExpendable: they are erased, and the operator accepts that.
	disksExpendable localDisks = "expendable"
)

// erasesDisks reports whether the device's "off" loses data that the operator has not given up.
func (d device) erasesDisks(node *v1.Node) bool {
	switch platform, _, _ := strings.Cut(node.Spec.ProviderID, "://"); {
	case catalog.GroupOf(node).TerminatesStopped:
		return d.localDisks != disksExpendable
	case d.localDisks != "":
		return d.localDisks == disksErased
	case d.isBuiltIn():
		return d.platform.ErasesLocalDisks
	case d.String() == "fence_azure_arm": // it does not deallocate the VM, as a script might
		return false
	default:
		return erasingAgents.MatchString(d.String()) || slices.Contains([]string{"aws", "gce", "azure"}, platform)
	}
}

type label struct{ key, value string }

// pinnedVolumes has the PersistentVolumes that may hold data, by each node label that they require.
type pinnedVolumes map[label][]*v1.PersistentVolume

func findPinnedVolumes(volumes []*v1.PersistentVolume) pinnedVolumes {
	pinned := pinnedVolumes{}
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

// localTo returns the sorted names of the volumes on a node's own disks. A CSI volume is one if it requires a label
// that names the machine.
func (p pinnedVolumes) localTo(node *v1.Node) (names []string) {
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

func (f *file) erasesDisks(node *v1.Node) bool {
	return slices.ContainsFunc(f.devicesOf(node), func(d device) bool { return d.erasesDisks(node) })
}

// DataAtRisk says what data a stop of the node's machine would erase, or returns "".
func (c *Controller) DataAtRisk(name string) string {
	node, err := c.nodes.Get(name)
	if err != nil || !c.file.Load().erasesDisks(node) {
		return ""
	}
	volumes, _ := c.volumes.List(labels.Everything()) // listers do not fail
	if names := findPinnedVolumes(volumes).localTo(node); len(names) > 0 {
		return "that erases its local PersistentVolumes (" + listNames(names) + ")"
	}
	return ""
}

// findObstacle names the data that a node loses with its disks, or returns "".
func (p pinnedVolumes) findObstacle(node *v1.Node) string {
	names := p.localTo(node)
	if len(names) == 0 {
		return ""
	}
	if group := catalog.GroupOf(node); group.TerminatesStopped {
		return fmt.Sprintf("%s would terminate it with its disks once it is stopped, and it has local PersistentVolumes (%s); in its entry, set localDisks: expendable to accept that", group.Name, listNames(names))
	}
	return fmt.Sprintf("stopping it erases its local disks, and it has local PersistentVolumes (%s); in its entry, set localDisks: expendable to accept that, or localDisks: kept if they survive a stop", listNames(names))
}
