package inject

import (
	"cmp"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
)

// planRollout lets the new pods take over from the old ones. Usually the Leases see to that, and nothing changes.
// A StatefulSet and a DaemonSet stop an old pod before its successor starts.
func (p *plan) planRollout() {
	unelected := filter(p.replaced, func(s *sidecar) bool { return !p.sharesLease(s) })
	strategy := p.target.Spec.Strategy
	if p.target.Kind != "Deployment" || strategy.Type == appsv1.RecreateDeploymentStrategyType {
		return
	}
	e, limit := p.editOf(p.target), ptr.Deref(strategy.RollingUpdate, appsv1.RollingUpdateDeployment{}).MaxUnavailable
	switch {
	case len(unelected) > 0:
		// Server-side apply cannot change the type of an existing Deployment to Recreate.
		e.rollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(0)), MaxUnavailable: new(intstr.FromString("100%"))}
		e.whyRollingUpdate = "stops its old pods first, because " + unelected[0].Name + " holds no Lease in the pod's namespace"
	case p.target.pod().HostNetwork && p.endpointOwner() == nil && limit == nil:
		e.rollingUpdate = &appsv1.RollingUpdateDeployment{MaxUnavailable: new(intstr.FromInt32(1))}
		e.whyRollingUpdate = "may stop one old pod first, because two pods cannot share the new port of a node"
	}
}

// sharesLease reports whether a sidecar holds a Lease that ha-sidecar waits for. Those are in the pod's namespace,
// where the chart grants them. If that namespace is not known, the sidecar's flag is assumed to name it.
func (p *plan) sharesLease(s *sidecar) bool {
	namespace := s.flags["leader-election-namespace"]
	isOwn := func(variable v1.EnvVar) bool {
		return namespace == "$("+variable.Name+")" && fieldOf(variable) == "metadata.namespace"
	}
	inOwnNamespace := namespace == "" || namespace == cmp.Or(p.namespace, namespace) || slices.ContainsFunc(s.Env, isOwn)
	return s.flags.isOn("leader-election") && inOwnNamespace
}

// tolerateHold lets the driver's pods start on a held node. The hold only ends once the node plugin has unmounted the
// old volumes there, and a replica of ha-sidecar has seen that.
func (p *plan) tolerateHold() {
	taint := hold.Taint(p.driver)
	tolerate := func(w *workload) {
		if !hold.IsTolerated(&v1.Pod{Spec: *w.pod()}, p.driver) {
			p.editOf(w).toleration = &v1.Toleration{Key: taint.Key, Operator: v1.TolerationOpExists, Effect: taint.Effect}
		}
	}
	tolerate(p.target)

	// A restart of the node plugin can break mounts, and only enforce holds a node.
	if !p.enforces() {
		return
	}

	plugins := p.nodePlugins(p.driver)
	for _, w := range plugins {
		tolerate(w)
	}
	if len(plugins) == 0 {
		p.notef("The driver's node plugin is not in the input. Unless it tolerates all taints, give it the toleration {key: %s, operator: Exists}.", taint.Key)
	}
}
