package nodestate

import (
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// taintShutdown is set by cloud-controller-manager on a node whose instance is shut down.
const taintShutdown = "node.cloudprovider.kubernetes.io/shutdown"

// Trust is the evidence that the operator accepts for a machine's being off, besides the taint out-of-service.
type Trust struct {
	Shutdown volume.ShutdownTrust
	// Deletion counts the machine of a deleted Node as off.
	Deletion bool
}

var trustNothing = Trust{Shutdown: volume.TrustShutdownNever}

func (t Trust) isAuto() bool { return t.Shutdown == "" || t.Shutdown == volume.TrustShutdownAuto }

func (t Trust) acceptsShutdown(node *v1.Node) bool {
	if t.isAuto() {
		// On most platforms a VM that has hibernated gets the taint too. It would go on writing when it resumes.
		return catalog.PlatformOf(node.Spec.ProviderID).Shutdown == catalog.IsOff
	}
	return t.Shutdown == volume.TrustShutdownAlways
}

// ForPlatformDisks returns the state that counts for a pod which writes only disks of the node's own platform. The
// platform takes those away from a halted machine before another one gets them, so it does not matter if that resumes.
func (s State) ForPlatformDisks() State {
	if s.MayBeHibernated {
		s.Off = "by its taint " + taintShutdown + ", as far as the platform's own disks go"
		s.MayBeHibernated = false
	}
	return s
}

// whyOff returns the evidence that the machine is off, or "" if trust accepts none.
func (s State) whyOff(node *v1.Node, trust Trust) string {
	if s.Deleted() && trust.Deletion {
		return "since its Node was deleted"
	}

	if s.OffTaint == "" {
		return ""
	}

	// OffTaint was found before trust was known, and may be a shutdown taint that does not count.
	if taint := s.findOffTaint(node, trust.acceptsShutdown(node)); taint != "" {
		return "by its taint " + taint
	}
	return ""
}

// Values of the argument withShutdown of findOffTaint.
const alsoShutdownTaint, exceptShutdownTaint = true, false

// findOffTaint returns the key of a taint which shows that the machine is off, or "". On a Ready node only the power
// fence's taint counts, because a machine that starts again keeps the others for a while.
func (s State) findOffTaint(node *v1.Node, withShutdown bool) string {
	for _, taint := range node.Spec.Taints {
		if s.condition == ready && !IsFenceTaint(taint) {
			continue
		}

		shutDown := withShutdown && taint.Key == taintShutdown

		// Harvester sets out-of-service after a timeout, without any fence, so that machine may still write.
		if shutDown || s.isProvenOffBy(taint) && !isHarvestersTaint(node, taint) {
			return taint.Key
		}
	}
	return ""
}

// isProvenOffBy reports whether a taint out-of-service shows that the machine is off. The power fence's taint, and the
// one that a user sets with confirm-off, name a boot. They count only for that boot, and while the node shows no life:
// Ready is Unknown or, after a fence, the Lease is as it was when the node failed.
func (s State) isProvenOffBy(taint v1.Taint) bool {
	// A taint can still be on the Node after its machine has started again. Without the comparison of the boot IDs, a
	// failure of the new boot would find it there, and the pods would be force-deleted without a fence.
	if IsConfirmation(taint) {
		return s.Unknown() && ConfirmedBoot(taint) == s.BootID
	}
	if IsFenceTaint(taint) {
		lifeless := s.Unknown() || s.Failed()
		return taint.Value == volume.PowerTaintValue(s.BootID) && lifeless
	}

	// An older version of ha-sidecar set this value on machines that might still run.
	return taint.Key == v1.TaintNodeOutOfService && taint.Value != volume.OutOfServiceValue
}

// IsFenceTaint reports whether ha-sidecar has set a taint, after ending one boot of the machine.
func IsFenceTaint(taint v1.Taint) bool {
	return taint.Key == v1.TaintNodeOutOfService && strings.HasPrefix(taint.Value, volume.PowerTaintValue(""))
}
