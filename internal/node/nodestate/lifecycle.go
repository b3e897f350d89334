package nodestate

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
)

// registeredWithin allows for the difference between the clocks that date a new Node and its first condition.
const registeredWithin = time.Minute

// IsJoining reports whether a node has registered, and has never been Ready.
func IsJoining(node *v1.Node) bool {
	created := node.CreationTimestamp.Time
	switch condition, since := conditionOf(node); {
	case created.IsZero():
		return false
	case condition == notReady:
		return since.Sub(created).Abs() < registeredWithin
	case condition == unknown:
		return slices.ContainsFunc(node.Status.Conditions, func(c v1.NodeCondition) bool { return c.Reason == "NodeStatusNeverUpdated" })
	default:
		return condition == unreported
	}
}

// removalTaints are set on a node before it is drained and removed: by cluster-autoscaler, by Karpenter, and by
// Karpenter before version 1.
var removalTaints = []string{"ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted", "karpenter.sh/disruption"}

// IsBeingRemoved reports whether a Node is being deleted, or an autoscaler has chosen it for that.
func IsBeingRemoved(node *v1.Node) bool {
	return node.DeletionTimestamp != nil || slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return slices.Contains(removalTaints, t.Key) })
}

// IsStopped reports whether the machine is known to be off or reads so, and its Node still exists. Nodes can be deleted in
// bulk by mistake, so that is weaker evidence, unless the machine is destroyed.
func (s State) IsStopped() bool {
	if s.destroyed {
		return true
	}
	off := s.Off != "" || s.ReadsOff
	return off && !s.Deleted()
}

// IfStopped returns the state of a node once its machine has been stopped, and the platform has noticed. The result
// is false if no platform is known to report that, so that it looks like a hang.
func IfStopped(node *v1.Node, trust Trust) (State, bool) {
	if node == nil {
		return State{}, false
	}

	stopped := *node
	stopped.Spec.Taints = append(slices.Clip(node.Spec.Taints), v1.Taint{Key: taintShutdown, Effect: v1.TaintEffectNoSchedule})
	stopped.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionUnknown}}
	return Of(&stopped, Signs{Failed: true}, trust), catalog.PlatformOf(node.Spec.ProviderID).Shutdown != catalog.NoTaint
}
