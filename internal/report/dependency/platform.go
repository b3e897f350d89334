package dependency

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func runsOn(node *v1.Node, provider string) bool {
	return strings.HasPrefix(strings.ToLower(node.Spec.ProviderID), provider+"://")
}

// checkPlatforms warns if the nodes' platform marks a machine as stopped or deleted in a way that ha-sidecar does not trust.
func (c *check) checkPlatforms() {
	if c.cfg.FencesVolumes {
		return
	}

	var onVSphere []string
	replaced := map[string][]string{}
	hasOpenStack := false
	nodes, _ := c.nodes.List(labels.Everything()) // listers do not fail
	for _, node := range nodes {
		if runsOn(node, "vsphere") {
			onVSphere = append(onVSphere, node.Name)
		}
		if platform := catalog.GroupOf(node).Name; platform != "" {
			replaced[platform] = append(replaced[platform], node.Name)
		}
		hasOpenStack = hasOpenStack || runsOn(node, "openstack") || node.Labels["topology.cinder.csi.openstack.org/zone"] != ""
	}

	if len(onVSphere) > 0 && cmp.Or(c.cfg.Trust.Shutdown, volume.TrustShutdownAuto) == volume.TrustShutdownAuto {
		c.warn(status.Problem{
			Code:    status.ShutdownNotTrusted,
			Message: "vSphere runs " + nameNodes(onVSphere) + ", and taints a suspended VM like a stopped one, so its shutdown taint moves only the pods that write nothing but vSphere's disks",
			Remedy:  "if no VM is ever suspended, set --trust-shutdown-taint=always (failover.trustShutdownTaint in the chart): a VM that resumes would be a second writer; otherwise set it to never",
		})
	}

	// Do not advise --trust-node-deletion if any node runs on OpenStack. The flag holds for all nodes, and OpenStack
	// deletes a VM that may still run if its compute service is down.
	if c.cfg.Trust.Deletion || hasOpenStack || c.allHaveDetachFence() {
		return
	}
	for _, platform := range slices.Sorted(maps.Keys(replaced)) {
		c.warn(status.Problem{
			Code:    status.DeletionNotTrusted,
			Message: platform + " manages " + nameNodes(replaced[platform]) + ", and may delete a failed Node; its machine then does not count as off, so the pods whose volumes have no fence of their own are left to Kubernetes",
			Remedy:  "set --trust-node-deletion (failover.trustNodeDeletion in the chart) if a Node is only deleted once its machine is gone",
		})
	}
}

// allHaveDetachFence reports whether there are volumes to cover, and none of them needs its Node in order to be fenced.
func (c *check) allHaveDetachFence() bool {
	if c.cfg.HasDetachFence == nil {
		return false
	}

	pvs, _ := c.volumes.List(labels.Everything()) // listers do not fail
	pvs = slices.DeleteFunc(pvs, func(pv *v1.PersistentVolume) bool { return c.cfg.Drivers.HandleOf(kube.CSISource(pv)) == "" })
	return len(pvs) > 0 && !slices.ContainsFunc(pvs, func(pv *v1.PersistentVolume) bool { return !c.cfg.HasDetachFence(pv) })
}

func nameNodes(names []string) string {
	if len(names) == 1 {
		return "node " + names[0]
	}
	return fmt.Sprintf("node %s and %d more", slices.Min(names), len(names)-1)
}
