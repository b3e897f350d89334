package nodestate

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// OutOfServiceKey names the taint in messages. To test a taint, use the functions below.
const OutOfServiceKey = v1.TaintNodeOutOfService

// IsOutOfService reports whether a taint is out-of-service, with any value.
func IsOutOfService(taint v1.Taint) bool { return taint.Key == OutOfServiceKey }

// HasOutOfService reports whether a node has the taint out-of-service, which alone does not prove that it is off.
func HasOutOfService(node *v1.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, IsOutOfService)
}

// IsLegacyTaint reports whether an older version of ha-sidecar has set a taint, on a machine that may still run.
func IsLegacyTaint(taint v1.Taint) bool {
	return IsOutOfService(taint) && taint.Value == volume.OutOfServiceValue
}

// FenceTaint is the result of a machine fence that has ended a boot.
func FenceTaint(bootID string, now time.Time) v1.Taint {
	return v1.Taint{Key: OutOfServiceKey, Value: volume.PowerTaintValue(bootID), Effect: v1.TaintEffectNoExecute, TimeAdded: &metav1.Time{Time: now}}
}

// WithFenceTaint returns a node's taints and a FenceTaint. A Node has one taint for each key and effect, so beside
// Harvester's it gets the other effect. Kubernetes reads only the key.
func WithFenceTaint(node *v1.Node, bootID string, now time.Time) []v1.Taint {
	own := FenceTaint(bootID, now)
	if slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.MatchTaint(&own) }) {
		own.Effect = v1.TaintEffectNoSchedule
	}
	return append(slices.Clone(node.Spec.Taints), own)
}

// FitsFenceTaint reports whether a taint can name a boot.
func FitsFenceTaint(bootID string) bool {
	return bootID != "" && len(content.IsLabelValue(volume.PowerTaintValue(bootID))) == 0
}

// HasFenceTaint reports whether a machine fence has tainted a node, for any boot.
func HasFenceTaint(node *v1.Node) bool { return slices.ContainsFunc(node.Spec.Taints, IsFenceTaint) }

// FencedBoots returns the boots that the taints of a machine fence declare ended.
func FencedBoots(node *v1.Node) (bootIDs []string) {
	for _, taint := range node.Spec.Taints {
		if IsFenceTaint(taint) {
			bootIDs = append(bootIDs, strings.TrimPrefix(taint.Value, volume.PowerTaintValue("")))
		}
	}
	return bootIDs
}

// KubeletReports reports whether the Ready condition is the kubelet's own. Unlike Responds, it ignores the taints.
func (s State) KubeletReports() bool { return s.condition == ready || s.condition == notReady }

// IsAzuresTaint reports whether a taint is the one that Azure's cloud controller gives each stopped VM until it is Ready.
func IsAzuresTaint(node *v1.Node, taint v1.Taint) bool {
	stopped := slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Key == taintShutdown })
	plain := IsOutOfService(taint) && taint.Value == "" && taint.Effect == v1.TaintEffectNoExecute
	return stopped && plain && strings.HasPrefix(node.Spec.ProviderID, "azure:")
}

// isHarvestersTaint reports whether a taint is the one that Harvester gives a host whose Ready condition has been Unknown
// for a while, without any fence. It has no value, and Harvester announces it by a condition of the Node.
func isHarvestersTaint(node *v1.Node, taint v1.Taint) bool {
	announced := slices.ContainsFunc(node.Status.Conditions, func(c v1.NodeCondition) bool {
		return c.Type == "Drained" && strings.HasPrefix(c.Reason, "HarvesterNodeIs")
	})
	return announced && IsOutOfService(taint) && taint.Value == ""
}

// HasDeliberateOutOfService reports whether someone has tainted a node out-of-service to say that its machine is off.
// Harvester sets the taint without knowing that.
func HasDeliberateOutOfService(node *v1.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return IsOutOfService(t) && !isHarvestersTaint(node, t) })
}

// ToleratesOutOfService reports whether that taint may leave a pod on its node, and let its successor be scheduled there.
func ToleratesOutOfService(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Tolerations, func(t v1.Toleration) bool {
		matchesKey := t.Key == "" || t.Key == OutOfServiceKey
		matchesEffect := t.Effect == "" || t.Effect == v1.TaintEffectNoExecute
		return matchesKey && matchesEffect
	})
}
