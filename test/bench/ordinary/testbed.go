package main

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/bench/large"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

const (
	// account is the name of the replicas' ServiceAccount.
	account = "ha-sidecar"
	// namespace has that ServiceAccount and the replicas' Leases.
	namespace = "ordinary"
)

// sidecarFlags make ha-sidecar as quick to fence as it can be, so that a false alarm would show.
var sidecarFlags = []string{"--failover-mode=enforce", "--fence=detach", "--node-failure=lease", "--v=2"}

// testbed is a running cluster in which the replicas can start.
type testbed struct {
	options options
	cluster *testcluster.Cluster
	// dir has logs/ and audit.log.
	dir   string
	nodes int
	// socket is the controller service of the driver.
	socket string
	// kubeconfig is that of the replicas' ServiceAccount.
	kubeconfig string
	// rig is nil in the large cluster.
	rig *rig.Rig
	// checkUntouched fails if ha-sidecar has taken a node for failed.
	checkUntouched func(context.Context) error
}

// prepare creates what the replicas need in the cluster.
func (b *testbed) prepare(ctx context.Context) (err error) {
	if b.kubeconfig, err = b.createAccount(ctx); err != nil {
		return fmt.Errorf("creating a ServiceAccount in the namespace %s: %w", namespace, err)
	}

	// Without a pass ha-sidecar would not fence at all, and a false alarm would not show.
	for _, driver := range []string{rig.Driver, large.Driver} {
		if err := rig.StorePass(ctx, b.cluster.Client(), namespace, &storagev1.StorageClass{Provisioner: driver}, classfence.Detach); err != nil {
			return err
		}
	}
	return nil
}

// createAccount creates the namespace with a ServiceAccount that may do everything, and returns its kubeconfig. The
// administrator's would not do, because the API server never makes an administrator wait in a queue.
func (b *testbed) createAccount(ctx context.Context) (string, error) {
	client := b.cluster.Client()
	create := metav1.CreateOptions{}

	if _, err := client.CoreV1().Namespaces().Create(ctx, &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}}, create); err != nil {
		return "", err
	}
	if _, err := client.CoreV1().ServiceAccounts(namespace).Create(ctx, &v1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: account}}, create); err != nil {
		return "", err
	}

	binding := &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: account + "-" + namespace},
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "cluster-admin"},
		Subjects:   []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: account}},
	}
	if _, err := client.RbacV1().ClusterRoleBindings().Create(ctx, binding, create); err != nil {
		return "", err
	}

	return b.cluster.ServiceAccountKubeconfig(ctx, namespace, account)
}
