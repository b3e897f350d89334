package coverage

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func role(name, verb, group, resource string) *rbacv1.ClusterRole {
	return &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: name}, Rules: []rbacv1.PolicyRule{{Verbs: []string{verb}, APIGroups: []string{group}, Resources: []string{resource}}}}
}

func bind(role string, to rbacv1.Subject) *rbacv1.ClusterRoleBinding {
	return &rbacv1.ClusterRoleBinding{ObjectMeta: metav1.ObjectMeta{Name: to.Namespace + to.Name}, RoleRef: rbacv1.RoleRef{Name: role}, Subjects: []rbacv1.Subject{to}}
}

func accountIn(namespace string) rbacv1.Subject {
	return rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: "csi"}
}

func podIn(namespace string, args ...string) *v1.Pod {
	return &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "csi-0"}, Spec: v1.PodSpec{
		ServiceAccountName: "csi", Containers: []v1.Container{{Args: args, Env: []v1.EnvVar{{Name: "LOCKS", Value: "shop"}}}},
	}}
}

func TestOnlyAnAdministratorCanMakeANamespaceCount(t *testing.T) {
	for name, c := range map[string]struct {
		evidence runtime.Object
		want     bool
	}{
		"an attacher's account":          {bind("attacher", accountIn("shop")), true},
		"a snapshotter's account":        {bind("snapshotter", accountIn("shop")), true},
		"an account with all rights":     {bind("cluster-admin", accountIn("shop")), true},
		"an account as a user":           {bind("attacher", rbacv1.Subject{Kind: rbacv1.UserKind, Name: "system:serviceaccount:shop:csi"}), true},
		"the namespace's accounts":       {bind("attacher", rbacv1.Subject{Kind: rbacv1.GroupKind, Name: "system:serviceaccounts:shop"}), true},
		"all accounts":                   {bind("attacher", rbacv1.Subject{Kind: rbacv1.GroupKind, Name: "system:serviceaccounts"}), true},
		"a sidecar that elects there":    {podIn("vendor", "--leader-election-namespace=shop"), true},
		"one that does so by a variable": {podIn("vendor", "-leader_election_namespace", "$(LOCKS)"), true},
		"one that elects elsewhere":      {podIn("vendor", "--leader-election-namespace=shop-2"), false},
		"an editor's pod":                {podIn("shop", "--leader-election-namespace=shop"), false},
		"an account that only reads":     {bind("reader", accountIn("shop")), false},
		"a person of the same name":      {bind("cluster-admin", rbacv1.Subject{Kind: rbacv1.UserKind, Name: "shop"}), false},
		"a binding within the namespace": {&rbacv1.RoleBinding{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "own"}, RoleRef: rbacv1.RoleRef{Name: "cluster-admin"}, Subjects: []rbacv1.Subject{accountIn("shop")},
		}, false},
	} {
		api := fakeapi.New(c.evidence, bind("attacher", accountIn("vendor")), role("attacher", "patch", "", "persistentvolumes"),
			role("snapshotter", "patch", "snapshot.storage.k8s.io", "volumesnapshotcontents"), role("cluster-admin", "*", "*", "*"), role("reader", "list", "*", "*"))
		got, err := ReadTrusted(t.Context(), api.RbacV1(), api.CoreV1(), []string{"shop"})
		if err != nil || got.Has("shop") != c.want {
			t.Errorf("with %s, want the namespace to count: %v, got %v, %v", name, c.want, got, err)
		}
	}
}

func TestEveryNamespaceCountsWithoutRBAC(t *testing.T) {
	api := fakeapi.New()
	if got, err := ReadTrusted(t.Context(), api.RbacV1(), api.CoreV1(), []string{"shop"}); err != nil || !got.Has("shop") {
		t.Errorf("got %v, %v", got, err)
	}
}
