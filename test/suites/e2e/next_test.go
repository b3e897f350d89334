//go:build integration

package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/manual"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// The simulated driver is not in the catalog, so its fence is declared by hand. A budget refuses each eviction, which the
// test of detach does not need.
func TestNextLinesLeadFromTheInstallToAFailover(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{
		Nodes: 3, Replicas: 2, ClusterMode: true, ByHelm: true, Lax: true, Untested: true,
		Health: "none", FeatureGates: "CSIVolumeHealth=false", Values: slices.Concat(quickValues, []string{"nodeMonitor.enabled=true"}),
	})
	ctx := rig.Context(t, 8*testTimeout)
	rig.Must(t, w.StartUpstream(ctx, "csi-provisioner"))
	pv, err := w.Provision(ctx, "pasted")
	rig.Must(t, err)
	db := w.startOn(ctx, t, pv, "node-1")
	_, err = w.Client.PolicyV1().PodDisruptionBudgets(rig.Namespace).Create(ctx, &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "all"},
		Spec:       policyv1.PodDisruptionBudgetSpec{MaxUnavailable: new(intstr.FromInt32(0)), Selector: &metav1.LabelSelector{}},
	}, metav1.CreateOptions{})
	rig.Must(t, err)

	user := w.newUser(t)
	rig.Must(t, user.Follow(ctx, manual.Status))

	wantPasted(t, user, "fence test "+rig.Class, "annotate", "failover.mode=enforce", "failover.overridePDB=true")
	if nodes := user.Run(ctx, "kubectl get nodes").Text; strings.Contains(nodes, "SchedulingDisabled") {
		t.Errorf("a node is left cordoned:\n%s", nodes)
	}
	db.wantNeverMoved(ctx)
}

// The user has set only haSidecar.enabled. The step that needs the chart's location says so, and she names it.
func TestNextLinesLeadFromADriversOwnChartToAMovedPod(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t, 12*testTimeout)
	root, err := rig.Root()
	rig.Must(t, err)
	chart := filepath.Join(root, "deploy", "kubernetes", "example-driver")
	w := startDriversChart(ctx, t, chart)
	pv, err := w.Provision(ctx, "pasted")
	rig.Must(t, err)
	db := w.startOn(ctx, t, pv, "node-1")

	user := w.newUser(t)
	user.ByHand = func(screen string) error {
		if strings.Contains(strings.Join(strings.Fields(screen), " "), "export CHART=") {
			user.Export("CHART", chart)
		}
		return nil
	}
	rig.Must(t, user.Follow(ctx, manual.Status))

	wantPasted(t, user, "haSidecar.failover.fence=detach", "fence test", "haSidecar.failover.mode=enforce")
	db.leaveDeadNode(ctx)
}

// startDriversChart installs a driver's chart with ha-sidecar as its sidecar, on a cluster that has nothing else.
func startDriversChart(ctx context.Context, t *testing.T, chart string) *world {
	t.Helper()
	r, err := rig.StartEmpty(ctx, rig.Config{Dir: rig.TempDir(t), Nodes: 3, FeatureGates: "CSIVolumeHealth=false"})
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, r.Stop()) })
	rig.Cleanup(t, testTimeout, func(ctx context.Context) {
		ledger, err := r.Driver.Ledger(ctx)
		rig.Check(t, err)
		rig.Check(t, rig.CheckExclusive(ledger))
	})

	// The pods of virtual nodes share the machine's network, where the default ports may be in use.
	port, err := rig.FreePort()
	rig.Must(t, err)
	_, err = r.Helm(ctx, "install", "example", chart, "--create-namespace", "--wait", "--timeout=10m",
		"--set=driver.storageDir="+r.StateDir(), "--set=haSidecar.enabled=true,haSidecar.sidecar.image.repository=ha-sidecar",
		fmt.Sprintf("--set=haSidecar.listenOnPodIP=true,haSidecar.sidecar.httpPort=%[1]d,haSidecar.nodeMonitor.httpPort=%[1]d", port))
	rig.Must(t, err)
	return &world{Rig: r}
}

func (w *world) newUser(t *testing.T) *manual.Paster {
	t.Helper()
	user, err := manual.NewPaster(w.Rig, t.TempDir(), t.Logf)
	rig.Must(t, err)
	return user
}

func wantPasted(t *testing.T, user *manual.Paster, parts ...string) {
	t.Helper()
	if !slices.EqualFunc(user.Commands, parts, strings.Contains) {
		t.Errorf("the user has pasted %q, want one command for each of %q", user.Commands, parts)
	}
}

// leaveDeadNode powers the database's node off for good, and waits until ha-sidecar has moved the pod.
func (db *database) leaveDeadNode(ctx context.Context) {
	db.t.Helper()
	db.wantNeverMoved(ctx)
	began := time.Now()
	rig.Must(db.t, db.NodeNamed(db.pod.Spec.NodeName).Agent.Inject(ctx, nodectl.PowerOff))

	// Kubernetes alone never replaces the pod of a StatefulSet on a node that does not answer.
	db.awaitMoved(ctx)
	db.t.Logf("%s writes on %s, %.0f s after the power was cut", db.pod.Name, db.pod.Spec.NodeName, time.Since(began).Seconds())
}
