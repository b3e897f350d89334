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
	roles := p.rolesOfAccount()
	if len(roles) == 0 {
		return "the driver's roles are not in the input"
	}
	for _, role := range roles {
		if len(p.rules[role]) == 0 {
			return "the rules of " + role + " are not in the input"
		}
		if resource := writtenByDriver(p.rules[role]); resource != "" {
			return role + " lets the driver write " + resource
		}
	}
	return ""
}

// rolesOfAccount returns the roles that the input binds to the driver's ServiceAccount, each as KIND/NAME.
func (p *plan) rolesOfAccount() (roles []string) {
	isAccount := func(s rbacv1.Subject) bool {
		return s.Kind == rbacv1.ServiceAccountKind && s.Name == p.target.account()
	}
	for _, binding := range p.bindings {
		if slices.ContainsFunc(binding.Subjects, isAccount) {
			roles = append(roles, binding.RoleRef.Kind+"/"+binding.RoleRef.Name)
		}
	}
	return roles
}

// roleThatPatchesPods returns a role of the driver that allows patch but not update of pods, or "". The chart's policy
// for tolerations exempts only an account that may update pods, so it would deny this driver's patches.
func (p *plan) roleThatPatchesPods() string {
	for _, role := range p.rolesOfAccount() {
		patches := slices.ContainsFunc(p.rules[role], func(rule rbacv1.PolicyRule) bool { return allowsOnPods(rule, "patch") })
		updatesAll := slices.ContainsFunc(p.rules[role], func(rule rbacv1.PolicyRule) bool {
			return allowsOnPods(rule, "update") && len(rule.ResourceNames) == 0
		})
		if patches && !updatesAll {
			return role
		}
	}
	return ""
}

func allowsOnPods(rule rbacv1.PolicyRule, verb string) bool {
	covers := func(list []string, item string) bool {
		return slices.Contains(list, item) || slices.Contains(list, "*")
	}
	return covers(rule.APIGroups, "") && covers(rule.Resources, "pods") && covers(rule.Verbs, verb)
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
