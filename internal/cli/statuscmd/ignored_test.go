package statuscmd

import (
	"net/http"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
)

// installRolesIn lets an account of only this namespace write PersistentVolumes.
func (f *fixture) installRolesIn(namespace string) {
	role := rbacv1.ClusterRole{Rules: []rbacv1.PolicyRule{{Verbs: []string{"patch"}, APIGroups: []string{""}, Resources: []string{"persistentvolumes"}}}}
	binding := rbacv1.ClusterRoleBinding{Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: "ha-sidecar"}}}
	role.Name, binding.RoleRef.Name = "health", "health"
	f.faults["/clusterroles"] = func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, rbacv1.ClusterRoleList{Items: []rbacv1.ClusterRole{role}})
	}
	f.faults["/clusterrolebindings"] = func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, rbacv1.ClusterRoleBindingList{Items: []rbacv1.ClusterRoleBinding{binding}})
	}
}

func TestHolderOfAnEditorsLeaseIsNotAsked(t *testing.T) {
	f := newFixture(t)
	f.installRolesIn("ha-sidecar")
	f.install(clusterReport(protectedPod))
	forged := f.install(sidecarReport()).leader.Name
	run(t, "status -o wide").want(t, 0, "1 of 1", "LeaseIgnored", "ceph-csi/ha-sidecar-rbd-csi-ceph-com", "!"+forged)
	f.faults["/clusterroles"] = forbid
	run(t, "status -o wide").want(t, 0, forged, "!LeaseIgnored")
}

func TestLeaseWithoutRolesIsAskedOnlyByItsNamespace(t *testing.T) {
	f := newFixture(t)
	f.installRolesIn("kube-system")
	f.faults["/kube-system/pods"] = forbid
	f.install(clusterReport(protectedPod))
	run(t, "status").want(t, exitUnprotected, "NoLeader", "if it was uninstalled, run kubectl delete lease -n ha-sidecar", "!1 of 1")
	run(t, "status --ha-sidecar-namespace=ha-sidecar").want(t, 0, "1 of 1")
}
