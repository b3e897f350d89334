//go:build integration

package attach

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

const restartTimeout = 4 * time.Minute

// newKubeconfig returns the kubeconfig of a new ServiceAccount. Its permissions come from RBAC, which the API
// server has to load after each start.
func newKubeconfig(ctx context.Context, t *testing.T, c *testcluster.Cluster) string {
	t.Helper()
	const name = "ha-sidecar"
	account := &v1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: name}}
	if _, err := c.Client().CoreV1().ServiceAccounts("default").Create(ctx, account, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	binding := &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Subjects:   []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: "default", Name: name}},
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "cluster-admin"},
	}
	if _, err := c.Client().RbacV1().ClusterRoleBindings().Create(ctx, binding, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	kubeconfig, err := c.ServiceAccountKubeconfig(ctx, "default", name)
	rig.Must(t, err)
	return kubeconfig
}

// startServer starts a control plane, reusing any data in dir.
func startServer(ctx context.Context, t *testing.T, dir string) *testcluster.Cluster {
	t.Helper()
	c, err := testcluster.Start(ctx, testcluster.Config{Dir: dir})
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, c.Stop()) })
	return c
}

func address(c *testcluster.Cluster) string {
	return strings.TrimPrefix(c.RESTConfig().Host, "https://")
}

// startReplica starts a replica that is ready once it leads. Its lease outlasts an API server restart.
func startReplica(t *testing.T, driver, kubeconfig string) *process.Process {
	t.Helper()
	path, err := rig.Program("ha-sidecar")
	rig.Must(t, err)
	p, err := process.Start(process.Config{Path: path, ReadyText: `"Became the leader"`, Args: []string{
		"--csi-address=" + driver, "--kubeconfig=" + kubeconfig, "--leader-election-namespace=default", "--controllers=attacher",
		"--leader-election-lease-duration=200s", "--leader-election-renew-deadline=180s", "--leader-election-retry-period=1s",
	}})
	rig.Must(t, err)
	t.Cleanup(func() { stopReplica(t, p) })
	return p
}

func stopReplica(t *testing.T, p *process.Process) {
	t.Helper()
	select {
	case <-p.Done():
	default:
		if err := p.Stop(time.Minute); err != nil {
			t.Error(err)
		} else if code := p.ExitCode(); code != 0 {
			t.Errorf("a replica ended with %d: %s", code, p.Tail())
		}
	}
}

// awaitLeading waits until p leads, and fails if any replica has exited.
func awaitLeading(ctx context.Context, t *testing.T, p *process.Process, others ...*process.Process) {
	t.Helper()
	select {
	case <-p.Ready():
	case <-p.Done():
		t.Fatalf("a replica has ended: %s", p.Tail())
	case <-ctx.Done():
		t.Fatalf("a replica does not lead: %v: %s", context.Cause(ctx), p.Tail())
	}
	for _, o := range others {
		select {
		case <-o.Done():
			t.Fatalf("another replica has ended: %s", o.Tail())
		default:
		}
	}
}

// The leader, a standby and a replica started during the outage all survive an API server restart, and
// each leads in turn.
func TestAttacherSurvivesAnAPIServerRestart(t *testing.T) {
	ctx := rig.Context(t, restartTimeout)
	dir, err := os.MkdirTemp("", "ha-restart-")
	rig.Must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	cluster := startServer(ctx, t, dir)
	link, err := rig.NewLink(address(cluster), "")
	rig.Must(t, err)
	t.Cleanup(link.Close)
	kubeconfig, err := link.Kubeconfig(newKubeconfig(ctx, t, cluster))
	rig.Must(t, err)
	driver := csiclienttest.Start(t, csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME)
	leader := startReplica(t, driver.Path, kubeconfig)
	awaitLeading(ctx, t, leader)
	standby := startReplica(t, driver.Path, kubeconfig)

	link.SetTarget("")
	rig.Must(t, cluster.Stop())
	late := startReplica(t, driver.Path, kubeconfig)
	link.SetTarget(address(startServer(ctx, t, dir)))

	awaitLeading(ctx, t, leader, standby, late)
	stopReplica(t, leader)
	next, last := standby, late
	select {
	case <-standby.Ready():
	case <-late.Ready():
		next, last = late, standby
	case <-ctx.Done():
		t.Fatalf("no other replica leads: %v: %s; %s", context.Cause(ctx), standby.Tail(), late.Tail())
	}
	awaitLeading(ctx, t, next, last)
	stopReplica(t, next)
	awaitLeading(ctx, t, last)
}
