//go:build integration && real

package real

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/manual"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// listedDriver is a name for the simulated driver under which the catalog knows a fence.
const listedDriver = "sim.csi.hpe.com"

// newcomer has three machines that also run the control plane, with Kubernetes' default timers and a database.
type newcomer struct {
	cluster
	*manual.Paster
	db *postgres.Database
}

func TestNextLinesProtectADisk(t *testing.T) {
	user := startNewcomer(t, rig.Config{DriverName: listedDriver, WithoutIPMI: true})

	user.install()
	user.wantPasted("helm install", "fence test", "failover.mode=enforce")

	user.pullCord()
}

func TestNextLinesProtectADiskAndAShare(t *testing.T) {
	user := startNewcomer(t, rig.Config{DriverName: listedDriver, TwoDrivers: true, Outlets: true})
	files := user.startWorkloads("files", usage{name: "export", export: true, driver: rig.SecondDriver})[0]
	user.ByHand = func(string) error { return fillIn(filepath.Join(user.Home, "ha", "power.yaml")) }

	user.install()
	user.wantPasted("helm install", "fence test", "failover.mode=enforce", "init --agent=outlet", "power apply", "cluster.power.secretName", "power test")

	// The tests have drained each node.
	files.cluster = user.cluster
	files.pod = files.current()
	files.awaitWrite()
	comeHome(user.db, files)
	writer := files.pod

	user.PowerStrip.Unplug(1)
	user.pullCord()
	files.awaitNextPod()
	files.awaitTakeOver(writer)
}

// Pod Security is baseline by default, as on Talos. The kubelets have the directory of k0s, the catalog does not know the
// driver, and each node has a pod whose budget refuses its eviction, which the test of detach does not need.
func TestNextLinesProtectADiskInAnUnusualCluster(t *testing.T) {
	user := startNewcomer(t, rig.Config{KubeletDir: "/var/lib/k0s/kubelet", PodSecurity: "baseline", WithoutIPMI: true})
	user.refuseEachDrain()
	user.ByHand = func(screen string) error {
		if !strings.Contains(screen, "Pods wait, or stay, if the node of the csi-attacher") {
			return nil
		}
		return user.UpgradeVendor(user.ctx, "--set=attacherArgs={"+rig.NoReconcile+"}")
	}

	user.install()
	user.wantPasted("helm install", "privileged", "nodeMonitor.kubeletDir=/var/lib/k0s/kubelet", "fence test", "annotate", "failover.mode=enforce")

	user.pullCord()
}

func startNewcomer(t *testing.T, cfg rig.Config) *newcomer {
	t.Helper()
	cfg.Images = []string{postgres.Image}
	user := startThreeMachines(t, cfg)
	user.db = user.startPostgres("db")
	return user
}

// startThreeMachines returns a newcomer who has no database yet.
func startThreeMachines(t *testing.T, cfg rig.Config) *newcomer {
	t.Helper()
	cfg.Real, cfg.ControlPlaneOnNodes, cfg.ClusterMode, cfg.Lax, cfg.Untested = true, true, true, true, true
	cfg.Dir, cfg.Nodes = rig.TempDir(t), 3
	c := newCluster(t, rig.StartTest(rig.Context(t, timeout), t, cfg))
	c.ctx = rig.Context(t, 6*timeout)

	return c.newUser()
}

func (c cluster) newUser() *newcomer {
	c.t.Helper()
	paster, err := manual.NewPaster(c.Rig, c.t.TempDir(), c.t.Logf)
	c.must(err)
	return &newcomer{cluster: c, Paster: paster}
}

// install runs the README's command with the packaged chart, and pastes each Next: line from there on.
func (n *newcomer) install() {
	n.t.Helper()
	_, err := n.Helm(n.ctx, "package", rig.Current.Chart, "--destination="+n.Home)
	n.must(err)

	began := time.Now()
	n.must(n.Follow(n.ctx, "helm install ha-sidecar ./ha-sidecar-*.tgz -n ha-sidecar --create-namespace --set image=localhost/ha-sidecar:dev"))
	n.t.Logf("%d commands in %.0f s:\n%s", len(n.Commands), time.Since(began).Seconds(), strings.Join(n.Commands, "\n"))
}

func (n *newcomer) wantPasted(parts ...string) {
	n.t.Helper()
	if !slices.EqualFunc(n.Commands, parts, strings.Contains) {
		n.t.Errorf("want one command for each of %q", parts)
	}
	if nodes := n.Run(n.ctx, "kubectl get nodes").Text; strings.Contains(nodes, "SchedulingDisabled") {
		n.t.Errorf("a node is left cordoned:\n%s", nodes)
	}
}

// pullCord cuts the power of the database's machine for good.
func (n *newcomer) pullCord() {
	n.t.Helper()
	n.must(n.db.AwaitCommits(n.ctx, 10))

	ctx, cancel := context.WithTimeout(n.ctx, timeout)
	defer cancel()
	f, err := n.db.Fail(ctx, postgres.PowerOff)
	n.t.Log(n.Run(n.ctx, manual.Status).Text)
	n.must(err)

	n.t.Logf("the next commit came %.1f s after the cord was pulled", f.First.Acknowledged.Sub(f.Began).Seconds())
	n.verify(n.db)
}

func (n *newcomer) refuseEachDrain() {
	n.t.Helper()
	labels := map[string]string{"app": "pinned"}
	for _, m := range n.Machines {
		n.must(n.CreateStatefulSet(n.ctx, "pinned-"+m.Name, v1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "pinned", "on": m.Name}},
			Spec:       v1.PodSpec{Affinity: rig.Prefer(m.Name), Containers: []v1.Container{container("main", idleScript)}},
		}))
		_, err := n.AwaitRunning(n.ctx, "pinned-"+m.Name+"-0", m.Name)
		n.must(err)
	}

	_, err := n.Client.PolicyV1().PodDisruptionBudgets(rig.Namespace).Create(n.ctx, &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "pinned"},
		Spec:       policyv1.PodDisruptionBudgetSpec{MaxUnavailable: new(intstr.FromInt32(0)), Selector: &metav1.LabelSelector{MatchLabels: labels}},
	}, metav1.CreateOptions{})
	n.must(err)
}

var blank = regexp.MustCompile(`(\w+):.*FILL IN.*`)

// fillIn completes a power file that lists the nodes in order, if there is one.
func fillIn(path string) error {
	file, err := os.ReadFile(path)
	if os.IsNotExist(err) {
		return nil
	} else if err != nil {
		return err
	}

	outlet := 0
	values := map[string]string{"agent": "fence_netio", "ip": rig.PowerStripAddress, "username": rig.PowerStripUser, "password": rig.PowerStripPassword}
	return os.WriteFile(path, blank.ReplaceAllFunc(file, func(line []byte) []byte {
		key := string(blank.FindSubmatch(line)[1])
		if key == "plug" {
			outlet++
			return fmt.Appendf(nil, "plug: %d", outlet)
		}
		return fmt.Appendf(nil, "%s: %q", key, values[key])
	}), 0o600)
}
