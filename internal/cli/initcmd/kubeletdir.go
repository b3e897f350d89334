package initcmd

import (
	"path"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// usualKubeletDirs has the directories of the distributions that do not use the default.
var usualKubeletDirs = map[distribution]setting{
	microK8s: set("kubeletDir", "/var/snap/microk8s/common/var/lib/kubelet", "MicroK8s mounts volumes below this directory."),
	k0s:      set("kubeletDir", "/var/lib/k0s/kubelet", "k0s mounts volumes below this directory, unless you have moved it."),
}

// kubeletDirs returns the directories below which the running node plugins of Linux nodes register.
func (p *planner) kubeletDirs() []string {
	windows := sets.New[string]()
	for _, node := range p.nodes {
		if isWindows(node) {
			windows.Insert(node.Name)
		}
	}

	dirs := sets.New[string]()
	for _, pod := range p.pods {
		if !move.HasStarted(pod) || !move.IsOwnedBy(pod, "DaemonSet") || windows.Has(pod.Spec.NodeName) {
			continue
		}
		if dir := kube.KubeletDirOf(pod.Spec.Volumes); path.IsAbs(dir) && dir != "/" {
			dirs.Insert(dir)
		}
	}

	// On MicroK8s the default is only a link to the directory below which volumes are mounted.
	if p.distribution == microK8s {
		dirs.Delete(kube.DefaultKubeletDir)
	}
	return sets.List(dirs)
}

// checkKubeletDirs warns if the node plugins disagree, because the chart takes one directory for all nodes.
func (p *planner) checkKubeletDirs() {
	if dirs := p.kubeletDirs(); len(dirs) > 1 {
		p.warnings = append(p.warnings, "The node plugins of your drivers use different directories of the kubelet: "+text.Names(dirs)+". "+
			"Set nodeMonitor.kubeletDir to the kubelets' --root-dir. The node monitor does not become ready on a node that has another one.")
	}
}

// nodeMonitorValues returns the section nodeMonitor, or nothing if the chart's defaults fit.
func (p *planner) nodeMonitorValues() []setting {
	if p.distribution == autopilot {
		return []setting{section("nodeMonitor", set("enabled", "false", "Autopilot refuses privileged pods."))}
	}

	if dirs := p.kubeletDirs(); len(dirs) == 1 {
		if dirs[0] == kube.DefaultKubeletDir {
			return nil
		}
		return []setting{section("nodeMonitor", set("kubeletDir", scalar(dirs[0]), "The node plugins of your drivers register with the kubelet below this directory."))}
	}

	if usual, ok := usualKubeletDirs[p.distribution]; ok {
		return []setting{section("nodeMonitor", usual)}
	}
	return nil
}
