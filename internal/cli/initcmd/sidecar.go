package initcmd

import (
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
)

// sidecarAdvice names inject for a driver whose controller pod the user can change. Otherwise it is empty.
func (p *planner) sidecarAdvice(driver string) string {
	known := catalog.DriverNamed(driver)
	// Storage that runs on the nodes comes with an operator, except for Ceph without Rook.
	hasOperator := known.OwnFailover != "" || strings.Contains(driver, "rook") || strings.Contains(driver, "trident")
	if known.Local || hasOperator || p.isManaged(driver) || p.hasSidecar(driver) {
		return ""
	}
	for _, namespace := range p.namespacesOf(driver) {
		if slices.ContainsFunc(p.pods, func(pod *v1.Pod) bool { return pod.Namespace == namespace && hasReplaceableSidecar(pod) }) {
			return "If you install driver " + driver + " yourself, ha-sidecar can also replace its sidecars in namespace " + namespace + ", instead of running once for the cluster. " +
				"That takes two commands with kubectl ha-sidecar inject: see docs/sidecar/install.md. A sidecar has no power fence."
		}
	}
	return ""
}

// isManaged reports whether the platform runs a driver, so that the user cannot change its pods.
func (p *planner) isManaged(driver string) bool {
	return catalog.DriverNamed(driver).Platform != nil && slices.Contains([]distribution{openShift, autopilot, "GKE", "AKS"}, p.distribution)
}

// namespacesOf returns where a driver's controller may run: beside the Leases of its sidecars, or beside its node plugin.
func (c *cluster) namespacesOf(driver string) (namespaces []string) {
	name := leader.SanitizeName(driver)
	for _, lease := range c.leases {
		if lease.Name == name || lease.Name == "external-attacher-leader-"+name {
			namespaces = append(namespaces, lease.Namespace)
		}
	}
	isPluginDir := func(v v1.Volume) bool { return v.HostPath != nil && path.Base(v.HostPath.Path) == driver }
	for _, pod := range c.pods {
		if slices.ContainsFunc(pod.Spec.Volumes, isPluginDir) && !slices.Contains(namespaces, pod.Namespace) {
			namespaces = append(namespaces, pod.Namespace)
		}
	}
	return namespaces
}

// hasReplaceableSidecar goes by the containers' names, because a cached pod has no images.
func hasReplaceableSidecar(pod *v1.Pod) bool {
	if pod.Labels["app.kubernetes.io/managed-by"] == "EKS" {
		return false
	}
	return slices.ContainsFunc(pod.Spec.Containers, func(c v1.Container) bool {
		return strings.HasSuffix(c.Name, "provisioner") || strings.HasSuffix(c.Name, "attacher")
	})
}
