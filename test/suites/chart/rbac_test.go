//go:build integration

package chart

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/component-helpers/auth/rbac/validation"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	// rightsRow is a row of the table in docs/reference/permissions.md: role, for what, rights.
	rightsRow = regexp.MustCompile("(?m)^\\| ([a-z-]+) \\| [^|]+ \\| (`[^|]+) \\|$")
	quoted    = regexp.MustCompile("`([^`]+)`")
)

// docs/reference/permissions.md lists what each role of the chart grants, beside a driver or with cluster.enabled.
func TestRightsAreDocumented(t *testing.T) {
	t.Parallel()
	root, err := rig.Root()
	must(t, err)
	page, err := os.ReadFile(filepath.Join(root, "docs", "reference", "permissions.md"))
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Roles\n")
	section, _, _ = strings.Cut(section, "\n## ")
	documented := map[string][]string{}
	for _, row := range rightsRow.FindAllStringSubmatch(section, -1) {
		for _, rule := range strings.Split(row[2], "; ") {
			resources, verbs, _ := strings.Cut(rule, ": ")
			for _, resource := range quoted.FindAllStringSubmatch(resources, -1) {
				for _, verb := range strings.Split(verbs, ", ") {
					documented[row[1]] = append(documented[row[1]], resource[1]+" "+verb)
				}
			}
		}
	}
	given := map[string][]string{}
	sidecar := with(allControllers, "provisioner.capacity=true", "rbac.secretNamespaces={keys}", "failover.mode=enforce", "failover.fence=network")
	for _, obj := range slices.Concat(render(t, path(t), sidecar...), render(t, path(t), cluster(powerSecret, "failover.mode=enforce")...)) {
		if rules := rulesOf(t, obj); rules != nil {
			_, role, _ := strings.Cut(obj.GetName(), "ha-sidecar-")
			for _, rule := range rules {
				for _, resource := range rule.Resources {
					for _, verb := range rule.Verbs {
						given[role] = append(given[role], resource+" "+verb)
					}
				}
			}
		}
	}
	for _, rights := range []map[string][]string{documented, given} {
		for role := range rights {
			slices.Sort(rights[role])
			rights[role] = slices.Compact(rights[role])
		}
	}
	if diff := cmp.Diff(given, documented); diff != "" {
		t.Errorf("rights by role (-chart +docs/reference/permissions.md):\n%s", diff)
	}
}

func TestRolesOfTheNetworkFenceNeedThatFence(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]bool{
		"failover.fence=network": true, "failover.fence=detach": false, "failover.fence=network,failover.mode=off": false,
	} {
		out, err := template(t, path(t), with(values)...)
		must(t, err)
		if strings.Contains(out, "csiaddonsnodes") != want || strings.Contains(out, "ha-sidecar-fences-csi.example.com") != want {
			t.Errorf("with %s, want the roles: %v", values, want)
		}
	}
}

// An upgrade with unchanged values must not compete for the leases of the upstream sidecars.
func TestResizerAndSnapshotterGetRolesAndLeasesOnlyByName(t *testing.T) {
	t.Parallel()
	names := []string{"sidecar-resizer\n", "- external-resizer-csi-example-com\n", "sidecar-snapshotter\n", "- external-snapshotter-leader-csi-example-com\n"}
	for values, want := range map[string][]string{
		"sidecar.controllers={*}":                              nil,
		allControllers:                                         names,
		"sidecar.controllers={resizer}":                        names[:2],
		"sidecar.controllers={*,resizer,snapshotter,-resizer}": names[2:],
		"sidecar.controllers={snapshotter},provisioner.nodeDeployment.enabled=true": names[2:3],
	} {
		out, err := template(t, path(t), with(values, "rbac.secretNamespaces={keys}")...)
		must(t, err)
		got := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.Contains(out, name) })
		if !slices.Equal(got, want) || !slices.Contains(granted(t, parse(t, out)), "secrets in keys: get") {
			t.Errorf("with %s it has %q, want %q and the right to read secrets", values, got, want)
		}
	}
}

func TestClusterGetsOnlyTheRolesThatItsValuesUse(t *testing.T) {
	t.Parallel()
	rights := []string{"csidrivers.storage.k8s.io: list watch", "pods: delete", "configmaps in csi-example: create"}
	for values, want := range map[string][]string{
		powerSecret + ",failover.mode=enforce": rights,
		powerSecret:                            {rights[0], rights[2]},
		"failover.mode=enforce":                rights,
		powerSecret + ",failover.mode=off":     rights[:1],
		powerSecret + ",rbac.create=false":     nil,
	} {
		all := granted(t, render(t, path(t), cluster(values)...))
		if got := slices.DeleteFunc(slices.Clone(rights), func(r string) bool { return !slices.Contains(all, r) }); !slices.Equal(got, want) {
			t.Errorf("with %s it has %q, want %q", values, got, want)
		}
	}
}

func TestObserveMayNotRemovePods(t *testing.T) {
	t.Parallel()
	removal := []string{"pods/eviction: create", "pods/status: patch", "pods: delete", "volumeattachments.storage.k8s.io: patch delete"}
	for values, want := range map[string][]string{
		"failover.mode=observe":                          nil,
		"failover.mode=enforce,rbac.finishMoves=false":   removal,
		"rbac.finishMoves=true":                          removal,
		"deployment.create=false":                        removal,
		"deployment.create=false,rbac.finishMoves=false": nil,
	} {
		all := granted(t, render(t, path(t), with(values)...))
		got := slices.DeleteFunc(slices.Clone(removal), func(r string) bool { return !slices.Contains(all, r) })
		if !slices.Equal(got, want) || !slices.Contains(all, "nodes: patch") {
			t.Errorf("with %s it has %q, want %q of the rights to remove pods, and the right to release holds", values, all, want)
		}
	}
}

// The policies limit only what the chart grants, and most of them by default only an account of its own.
func TestWhichPoliciesAreCreated(t *testing.T) {
	t.Parallel()
	const vendors = "serviceAccount.create=false,serviceAccount.name=vendor"
	for _, c := range []struct {
		values []string
		want   string
	}{
		{with(), "attachments claims configmaps leases node-monitor nodes snapshots tolerations volumes"},
		{with("failover.mode=off"), "attachments claims configmaps leases snapshots volumes"},
		{with("sidecar.controllers={*,-provisioner}"), "attachments claims configmaps leases node-monitor nodes tolerations volumes"},
		{with("sidecar.controllers={snapshotter}"), "contents leases"},
		{with(vendors), "node-monitor tolerations"},
		{with(vendors, "rbac.admissionPolicy=true"), "attachments claims configmaps leases node-monitor nodes snapshots tolerations volumes"},
		{with("rbac.create=false"), ""},
		{cluster(), "configmaps events keep-off leases networkfences node-monitor nodes tolerations volumes"},
		{cluster("failover.mode=off"), "events keep-off leases volumes"},
		{cluster("failover.mode=enforce"), "attachments configmaps events keep-off leases networkfences node-monitor nodes pods tolerations volumes"},
		{cluster(powerSecret, "rbac.admissionPolicy=false"), "keep-off node-monitor"},
	} {
		var got []string
		for _, object := range kinds(render(t, path(t), c.values...)) {
			if name, ok := strings.CutPrefix(object, "ValidatingAdmissionPolicy csi-example-csi-ha-sidecar-"); ok {
				got = append(got, name)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("with %v there are the policies %q, want %q", c.values, got, c.want)
		}
	}
}

// A new right to write needs a policy, or a line in SECURITY.md.
func TestEveryWriteHasAPolicy(t *testing.T) {
	t.Parallel()
	operations := map[string]string{"create": "CREATE", "update": "UPDATE", "patch": "UPDATE", "delete": "DELETE"}
	for _, c := range []struct{ values, want []string }{
		{cluster(powerSecret), []string{"UPDATE leases"}},
		{cluster(powerSecret, "failover.mode=enforce"), []string{"CREATE pods/eviction", "DELETE pods", "UPDATE leases"}},
		{
			with(allControllers, "provisioner.capacity=true", "failover.mode=enforce", "failover.fence=network"),
			[]string{"CREATE events", "CREATE pods/eviction", "DELETE pods", "UPDATE events", "UPDATE leases"},
		},
	} {
		writes, limited := sets.New[string](), sets.New("CREATE pods/portforward") // of the users of status
		for _, obj := range render(t, path(t), c.values...) {
			for _, rule := range rulesOf(t, obj) {
				for _, resource := range rule.Resources {
					for _, verb := range rule.Verbs {
						if operation, ok := operations[verb]; ok {
							writes.Insert(operation + " " + resource)
						}
					}
				}
			}
			if obj.GetKind() != "ValidatingAdmissionPolicy" {
				continue
			}
			var policy admissionv1.ValidatingAdmissionPolicy
			must(t, runtime.DefaultUnstructuredConverter.FromUnstructured(obj.Object, &policy))
			for _, rule := range policy.Spec.MatchConstraints.ResourceRules {
				for _, resource := range rule.Resources {
					for _, operation := range rule.Operations {
						limited.Insert(string(operation) + " " + resource)
					}
				}
			}
		}
		if got := sets.List(writes.Difference(limited)); !slices.Equal(got, c.want) {
			t.Errorf("with %v no policy limits %q, want %q", c.values, got, c.want)
		}
	}
}

// Our attacher needs two rules that external-attacher's roles lack: nodes
// and, optionally, events.
func TestPermissionsBeyondExternalAttacher(t *testing.T) {
	t.Parallel()
	had := []string{
		"persistentvolumes: get list watch", "persistentvolumes: patch", "csinodes.storage.k8s.io: get list watch",
		"volumeattachments.storage.k8s.io: get list watch", "volumeattachments.storage.k8s.io: patch", "volumeattachments/status.storage.k8s.io: patch",
	}
	lacks := slices.DeleteFunc(granted(t, render(t, path(t), with("sidecar.controllers={attacher}")...)), func(rule string) bool {
		return slices.Contains(had, rule) || strings.HasPrefix(rule, "leases.")
	})
	if diff := cmp.Diff([]string{"events: create patch", "nodes: get list watch"}, lacks); diff != "" {
		t.Errorf("what the roles lack (-want +got):\n%s", diff)
	}
}

func TestStatusRoleSufficesWithoutALeader(t *testing.T) {
	t.Parallel()
	var rules []rbacv1.PolicyRule
	for _, obj := range render(t, path(t), cluster()...) {
		if obj.GetKind() == "ClusterRole" && strings.HasSuffix(obj.GetName(), "-status") {
			rules = rulesOf(t, obj)
		}
	}

	client := fake.NewClientset()
	_, err := outage.Read(t.Context(), client, "", clock.RealClock{})
	must(t, err)

	for _, a := range client.Actions() {
		resource := a.GetResource()
		needed := rbacv1.PolicyRule{APIGroups: []string{resource.Group}, Resources: []string{resource.Resource}, Verbs: []string{a.GetVerb()}}
		if covered, _ := validation.Covers(rules, []rbacv1.PolicyRule{needed}); !covered {
			t.Errorf("the role may not %s %s", a.GetVerb(), resource.Resource)
		}
	}
}
