package inject

import (
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
)

// whyNoPolicies is empty if the chart's admission policies can limit the driver's ServiceAccount. They admit only what
// ha-sidecar and the upstream sidecars write, so they stay off if anything suggests that the driver writes more.
func (p *plan) whyNoPolicies() string {
	account := p.target.account()
	if account == "default" {
		return "other pods may use the ServiceAccount default"
	}
	plugins := p.nodePlugins(p.driver)
	for _, w := range filter(p.workloads, func(w *workload) bool { return w.account() == account }) {
		if w != p.target && !slices.Contains(plugins, w) {
			return fmt.Sprintf("%s uses the same ServiceAccount", w)
		}
		if others := filter(w.containers(), isUnknownProgram); len(others) > 1 {
			return fmt.Sprintf("container %s or %s may write objects that they protect", others[0].Name, others[1].Name)
		}
	}
	bindings := filter(p.bindings, func(binding rbacv1.RoleBinding) bool {
		return slices.ContainsFunc(binding.Subjects, func(s rbacv1.Subject) bool { return s.Kind == rbacv1.ServiceAccountKind && s.Name == account })
	})
	if len(bindings) == 0 {
		return "the driver's roles are not in the input"
	}
	for _, binding := range bindings {
		role := binding.RoleRef.Kind + "/" + binding.RoleRef.Name
		if len(p.rules[role]) == 0 {
			return "the rules of " + role + " are not in the input"
		}
		if resource := writtenByDriver(p.rules[role]); resource != "" {
			return role + " lets the driver write " + resource
		}
	}
	return ""
}

// isUnknownProgram is true for the driver, and for any controller that its vendor has added.
func isUnknownProgram(c v1.Container) bool {
	program := imageName(c) + " " + programOf(c)
	isHelper := strings.Contains(program, "livenessprobe") || strings.Contains(program, "node-driver-registrar")
	return !isHelper && !isOurs(c) && recognize(c) == ""
}

// writtenBySidecars are the resources that the upstream sidecars' roles let them write.
var writtenBySidecars = []string{
	"events", "leases", "endpoints", "persistentvolumes", "persistentvolumeclaims", "volumeattachments", "csistoragecapacities",
	"volumesnapshots", "volumesnapshotcontents", "volumegroupsnapshots", "volumegroupsnapshotcontents",
}

// writtenByDriver returns a resource that the rules let an account write, although no sidecar does, or "".
func writtenByDriver(rules []rbacv1.PolicyRule) string {
	writes := func(verb string) bool { return !slices.Contains([]string{"get", "list", "watch", "use"}, verb) }
	for _, rule := range rules {
		for _, resource := range rule.Resources {
			if slices.ContainsFunc(rule.Verbs, writes) && !slices.Contains(writtenBySidecars, strings.TrimSuffix(resource, "/status")) {
				return resource
			}
		}
	}
	return ""
}
