package toleration

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// shortestToleration is the least time in which the Controller is sure to act before Kubernetes.
const shortestToleration = 10 * time.Second

// needsKeeping reports whether the pods of a node may run on although its kubelet cannot stop them. node is nil if it was
// deleted. isKept is the answer while the probes show nothing, as after a change of leader.
func needsKeeping(node *v1.Node, evidence volume.NodeEvidence, isKept bool) bool {
	state := nodestate.Reported(node)
	if state.Deleted() || !state.MayRun() {
		return false
	}

	if evictingTaint(node) == v1.TaintNodeNotReady {
		return state.RuntimeFails
	}

	machine, isProbed := evidence.Machines[node.Name]
	if !isProbed {
		return isKept
	}

	// The machine of a silent node has probably lost power, and one that has booted without its kubelet runs no pod. In
	// both cases only the eviction brings the pods back.
	return machine.Answers && !machine.Rebooted
}

// evictingTaint returns the key of the taint for which Kubernetes would evict the pods of a node that has failed.
func evictingTaint(node *v1.Node) string {
	// The taint outlasts the condition by some seconds, in which a short toleration would evict a pod that is back.
	if nodestate.Reported(node).Unknown() || slices.ContainsFunc(node.Spec.Taints, isUnreachableTaint) {
		return v1.TaintNodeUnreachable
	}
	return v1.TaintNodeNotReady
}

func isUnreachableTaint(taint v1.Taint) bool {
	return taint.Key == v1.TaintNodeUnreachable && taint.Effect == v1.TaintEffectNoExecute
}

// shouldKeep reports whether a pod's tolerations should be endless now.
func (c *Controller) shouldKeep(pod *v1.Pod, evidence volume.NodeEvidence) bool {
	node, _ := c.nodes.Get(pod.Spec.NodeName) // nil if it is missing
	if pod.DeletionTimestamp != nil || !needsKeeping(node, evidence, c.isKept(pod)) {
		return false
	}
	return c.covers(pod) && c.reader.FateUnder(pod, evictingTaint(node)).SecondWriter
}

// covers reports whether this process may keep a pod. ha-sidecar cluster also covers the volumes without a CSI driver.
func (c *Controller) covers(pod *v1.Pod) bool {
	return c.cfg.Enforces && slices.ContainsFunc(c.reader.VolumesOf(pod), func(pv *v1.PersistentVolume) bool {
		if source := kube.CSISource(pv); source != nil && source.Driver != kube.NFSDriver {
			return c.cfg.Drivers.Has(source.Driver)
		}
		return c.cfg.Drivers.IsCluster()
	})
}

// WouldKeep reports whether a pod with this fate would be kept if its kubelet died, given the right to patch pods.
func (c *Controller) WouldKeep(pod *v1.Pod, fate move.Fate) bool {
	// Behind a firewall, a machine that runs is as silent as a dead one.
	isVisible := !slices.Contains(c.cfg.Evidence().Filtered, pod.Spec.NodeName)
	return fate.After >= shortestToleration && isVisible && c.covers(pod)
}
