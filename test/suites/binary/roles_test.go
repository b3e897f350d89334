//go:build integration

package binary

import (
	"context"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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
