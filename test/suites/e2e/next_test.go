//go:build integration

package e2e

import (
	"slices"
	"strings"
	"testing"

	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/manual"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// The simulated driver is not in the catalog, so its fence is declared by hand. A budget refuses the drain of node-1.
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
		Spec:       policyv1.PodDisruptionBudgetSpec{MaxUnavailable: new(intstr.FromInt(0)), Selector: &metav1.LabelSelector{}},
	}, metav1.CreateOptions{})
	rig.Must(t, err)

	user, err := manual.NewPaster(w.Rig, t.TempDir(), t.Logf)
	rig.Must(t, err)
	user.Run(ctx, "kubectl ha-sidecar fence test "+rig.Class+" --node=node-1 --timeout=10s").Want(t, 1, "no pod was evicted", "--disable-eviction")
	rig.Must(t, user.Follow(ctx, manual.Status))

	want := []string{"fence test " + rig.Class, "annotate", "failover.mode=enforce", "failover.overridePDB=true"}
	if !slices.EqualFunc(user.Commands, want, strings.Contains) {
		t.Errorf("the user has pasted %q, want one command for each of %q", user.Commands, want)
	}
	if nodes := user.Run(ctx, "kubectl get nodes").Text; strings.Contains(nodes, "SchedulingDisabled") {
		t.Errorf("a node is left cordoned:\n%s", nodes)
	}
	db.wantNeverMoved(ctx)
}
