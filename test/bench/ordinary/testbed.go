package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/bench/large"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

// account is the name of each program's ServiceAccount.
const account = "ha-sidecar"

// sidecarFlags make ha-sidecar as quick to fence as it can be, so that a false alarm would show.
var sidecarFlags = []string{"--failover-mode=enforce", "--fence=detach", "--node-failure=lease", "--v=2"}

// program is one of the two builds that are compared.
type program struct {
	// name is also the namespace of its ServiceAccount and its Leases, so that both programs have a leader.
	name string
	path string
	// socket is the controller service of the driver that it serves.
	socket     string
	kubeconfig string
}

// testbed is a running cluster in which both programs can start.
type testbed struct {
	options options
	cluster *testcluster.Cluster
	// dir has logs/ and audit.log.
	dir   string
	nodes int
	// programs are the working tree's and then the release.
	programs []program
	// rig is nil in the large cluster.
	rig *rig.Rig
	// checkUntouched fails if a program has taken a node for failed.
	checkUntouched func(context.Context) error
}

// addPrograms prepares both programs, each for the driver at its socket.
func (b *testbed) addPrograms(ctx context.Context, currentSocket, releaseSocket string) error {
	current, errCurrent := rig.Program("ha-sidecar")
	release, errRelease := filepath.Abs(b.options.release)
	if err := errors.Join(errCurrent, errRelease); err != nil {
		return err
	}

	for _, p := range []program{
		{name: "current", path: current, socket: currentSocket},
		{name: "release", path: release, socket: releaseSocket},
	} {
		kubeconfig, err := b.createAccount(ctx, p.name)
		if err != nil {
			return fmt.Errorf("creating a ServiceAccount in the namespace %s: %w", p.name, err)
		}

		// Without a pass the program would not fence at all, and a false alarm would not show.
		for _, driver := range []string{rig.Driver, rig.SecondDriver, large.Driver} {
			if err := rig.StorePass(ctx, b.cluster.Client(), p.name, &storagev1.StorageClass{Provisioner: driver}, classfence.Detach); err != nil {
				return err
			}
		}

		p.kubeconfig = kubeconfig
		b.programs = append(b.programs, p)
	}
	return nil
}

// createAccount creates a namespace with a ServiceAccount that may do everything, and returns its kubeconfig. The
// administrator's would not do, because the API server never makes an administrator wait in a queue.
func (b *testbed) createAccount(ctx context.Context, namespace string) (string, error) {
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
