//go:build integration

package binary

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const vendorAccount = "vendor"

// grant gives the vendor's account a role. Its rules are verbs, by resource.
func grant(ctx context.Context, t *testing.T, r *rig.Rig, name string, rules map[string]string) {
	t.Helper()
	role := &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: name}}
	for resource, verbs := range rules {
		role.Rules = append(role.Rules, rbacv1.PolicyRule{APIGroups: []string{"*"}, Resources: []string{resource}, Verbs: strings.Fields(verbs)})
	}
	_, err := r.Client.RbacV1().ClusterRoles().Create(ctx, role, metav1.CreateOptions{})
	must(t, err)
	_, err = r.Client.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: role.ObjectMeta, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: name},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: rig.SidecarNamespace, Name: vendorAccount}},
	}, metav1.CreateOptions{})
	must(t, err)
}

// The manual says that the roles of external-provisioner and external-attacher suffice, with those for the journal.
func TestReadinessAndStatusAreTrueWithTheUpstreamRoles(t *testing.T) {
	ctx := rig.Context(t, 10*time.Minute)
	r, err := rig.Start(ctx, rig.Config{Dir: rig.TempDir(t), Nodes: 1})
	must(t, err)
	t.Cleanup(func() { rig.Check(t, r.Stop()) })
	must(t, r.StopSidecars())
	_, err = r.Client.CoreV1().ServiceAccounts(rig.SidecarNamespace).Create(ctx, &v1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: vendorAccount}}, metav1.CreateOptions{})
	must(t, err)
	const read = "get list watch "
	grant(ctx, t, r, "upstream", map[string]string{
		"persistentvolumes": read + "create patch delete", "persistentvolumeclaims": read + "update", "events": "list watch create update patch",
		"storageclasses": read, "csinodes": read, "nodes": read, "volumeattachments": read + "patch", "volumeattachments/status": "patch",
		"leases": read + "create update delete",
	})
	kubeconfig, err := r.Cluster.ServiceAccountKubeconfig(ctx, rig.SidecarNamespace, vendorAccount)
	must(t, err)
	s, err := r.LaunchSidecar(ctx, "--kubeconfig="+kubeconfig, "--controllers=-health,-failover", "--failover-mode=off")
	must(t, err)
	namesJournal := func() bool {
		err := s.Get("/readyz")
		return err != nil && strings.Contains(err.Error(), "update configmaps in "+rig.SidecarNamespace)
	}
	await(ctx, t, r, "/readyz names the journal's rights", namesJournal)

	grant(ctx, t, r, "journal", map[string]string{"configmaps": "get list create update"})
	await(ctx, t, r, "the replica is ready", func() bool { return s.Get("/readyz") == nil })
	_, err = r.Provision(ctx, "first")
	must(t, err)
	if report, err := s.Body(status.Path); err != nil || strings.Contains(report, status.MissingPermission) {
		t.Errorf("status: %v: %s", err, report)
	}

	must(t, r.Client.RbacV1().ClusterRoleBindings().Delete(ctx, "journal", metav1.DeleteOptions{}))
	await(ctx, t, r, "status misses the journal's rights", func() bool {
		report, _ := s.Body(status.Path)
		return strings.Contains(report, status.MissingPermission)
	})
	_, err = r.NewClaim(ctx, "second", rig.Class, nil)
	must(t, err)
	await(ctx, t, r, "/readyz names the journal's rights again", namesJournal)
}

// The account has no rights at all, so the manifest must have each one that provisioning needs.
func TestSidecarWithoutRightsTakesNoLeaseAndPrintsThem(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t, 5*time.Minute)
	r, err := rig.Start(ctx, rig.Config{Dir: rig.TempDir(t), Nodes: 1})
	must(t, err)
	t.Cleanup(func() { rig.Check(t, r.Stop()) })
	must(t, r.StopSidecars())

	_, err = r.Client.CoreV1().ServiceAccounts(rig.SidecarNamespace).Create(ctx, &v1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: vendorAccount}}, metav1.CreateOptions{})
	must(t, err)
	grant(ctx, t, r, "election", map[string]string{"leases": "get create update"})
	kubeconfig, err := r.Cluster.ServiceAccountKubeconfig(ctx, rig.SidecarNamespace, vendorAccount)
	must(t, err)
	s, err := r.LaunchSidecar(ctx, "--kubeconfig="+kubeconfig)
	must(t, err)

	var manifest string
	await(ctx, t, r, "the log has a manifest", func() bool {
		manifest = regexp.MustCompile(`(?ms)^# BEGIN missing rights$.*^# END missing rights$`).FindString(r.LogOf(s.Name))
		return manifest != ""
	})
	leases, err := r.Client.CoordinationV1().Leases(rig.SidecarNamespace).List(ctx, metav1.ListOptions{})
	must(t, err)
	for _, lease := range leases.Items {
		if holder := ptr.Deref(lease.Spec.HolderIdentity, ""); holder != "" {
			t.Errorf("%s holds lease %s without the rights of its controller", holder, lease.Name)
		}
	}
	// The chart's roles name the leases after the driver, so a mistyped driver.name ends like this too.
	if s.Get("/readyz") == nil || !strings.Contains(r.LogOf(s.Name), "the driver calls itself "+rig.Driver) {
		t.Errorf("the process is ready, or does not name its driver:\n%s", s.Tail())
	}

	if errorOfAnInformer := regexp.MustCompile(`(?m)^E.*Failed to watch.*`).FindString(r.LogOf(s.Name)); errorOfAnInformer != "" {
		t.Errorf("lines like this one bury the manifest: %s", errorOfAnInformer)
	}

	apply := r.Cluster.Command(ctx, "kubectl", "apply", "-f", "-")
	apply.Stdin = strings.NewReader(manifest)
	if out, err := apply.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s\n%s", err, out, manifest)
	}
	_, err = r.Provision(ctx, "first")
	must(t, err)
	if report, err := s.Body(status.Path); err != nil || strings.Contains(report, status.MissingPermission) || s.Get("/readyz") != nil {
		t.Errorf("status: %v: %s", err, report)
	}
}
