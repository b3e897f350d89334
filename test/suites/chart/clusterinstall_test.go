//go:build integration

package chart

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Only the API server and the scheduler take part: the nodes do not have the image.
func TestHelmInstallsTheCluster(t *testing.T) {
	ctx := rig.Context(t, 10*time.Minute)
	world := rig.StartTest(ctx, t, rig.Config{
		Dir: rig.TempDir(t), Nodes: 2,
		Values: []string{"failover.mode=enforce", allControllers, "provisioner.capacity=true"}, Beside: []string{"sidecar.controllers={attacher}"},
	})
	for _, node := range []string{"node-1", "node-2"} {
		must(t, world.Taint(ctx, node, volume.HoldKey("cluster"), true))
	}
	install := func(release string, values ...string) error {
		_, err := world.Helm(ctx, "upgrade", "--install", release, path(t), "--set", strings.Join(cluster(values...), ","))
		return err
	}
	awaitNodes := func(t *testing.T, want ...string) {
		t.Helper()
		var nodes []string
		world.MustAwait(ctx, t, "the replicas are scheduled", func() bool {
			nodes = nil
			for _, pod := range slices.DeleteFunc(world.InstalledPods(), func(p *v1.Pod) bool { return p.Spec.Containers[0].Name != "ha-sidecar" }) {
				nodes = append(nodes, pod.Spec.NodeName)
			}
			return len(nodes) == len(want) && !slices.Contains(nodes, "")
		})
		if !slices.Equal(nodes, want) {
			t.Errorf("the replicas are on %v, want %v", nodes, want)
		}
	}
	// This taint outweighs a spread that is only preferred.
	avoid := `[{"op":"add","path":"/spec/taints/-","value":{"key":"example.com/avoid","effect":"PreferNoSchedule"}}]`
	_, err := world.Client.CoreV1().Nodes().Patch(ctx, "node-2", types.JSONPatchType, []byte(avoid), metav1.PatchOptions{})
	must(t, err)
	must(t, install("first"))

	t.Run("the replicas get different nodes, even held ones", func(t *testing.T) {
		awaitNodes(t, "node-1", "node-2")
	})
	t.Run("they share the only eligible node", func(t *testing.T) {
		must(t, world.Taint(ctx, "node-2", "example.com/reserved", true))
		must(t, install("first", "replicas=4"))
		awaitNodes(t, "node-1", "node-1", "node-1", "node-2")
	})
	t.Run("a second release is refused", func(t *testing.T) {
		if err := install("second"); err == nil || !strings.Contains(err.Error(), `"ha-sidecar-cluster"`) {
			t.Errorf("helm returned %v", err)
		}
	})
	objects := createWritten(ctx, t, world)
	changesOnlyItsOwn := func(who, account string) {
		t.Run(who+" changes only its own keys", func(t *testing.T) { objects.wantOnlyOwnChanges(ctx, t, world, who, account) })
	}
	changesOnlyItsOwn(observer, "first-ha-sidecar")
	t.Run("observe cannot deny attaches", func(t *testing.T) { observeOnlyRemovesKeepOffEntries(ctx, t, world) })
	must(t, install("first", powerSecret, "failover.mode=enforce"))
	changesOnlyItsOwn(beside, "sim-ha-sidecar")
	changesOnlyItsOwn(attacher, "beside-ha-sidecar")
	changesOnlyItsOwn(enforcer, "first-ha-sidecar")
	t.Run("a driver keeps what its own role grants", func(t *testing.T) { objects.wantVendorsRoleHonoured(ctx, t, world, "sim-ha-sidecar") })
	t.Run("Leases count only where a sidecar elects", func(t *testing.T) { leasesCountWhereASidecarElects(ctx, t, world) })
	t.Run("the policies admit only ha-sidecar's own writes", func(t *testing.T) { policiesAdmitOnlyOwnWrites(ctx, t, world) })
	t.Run("observe keeps the right to delete pods until all moves have ended", func(t *testing.T) {
		observeKeepsItsRights(ctx, t, world, func() error { return install("first", powerSecret) })
	})
}

func leasesCountWhereASidecarElects(ctx context.Context, t *testing.T, world *rig.Rig) {
	for account, namespace := range map[string]string{"sim-ha-sidecar": "locks", "first-ha-sidecar-node-monitor": "shop"} {
		_, err := world.Client.CoreV1().Pods(rig.SidecarNamespace).Create(ctx, &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: namespace}, Spec: v1.PodSpec{
			ServiceAccountName: account, SchedulerName: "none",
			Containers: []v1.Container{{Name: "csi", Image: "csi", Args: []string{"--leader-election-namespace=" + namespace}}},
		}}, metav1.CreateOptions{})
		must(t, err)
	}
	client := clientOf(ctx, t, world, "first-ha-sidecar")
	for namespace, want := range map[string]bool{rig.SidecarNamespace: true, "locks": true, "shop": false} {
		trusted, err := coverage.ReadTrusted(ctx, client.RbacV1(), client.CoreV1(), []string{namespace})
		if must(t, err); trusted.Has(namespace) != want {
			t.Errorf("want the Leases of %s to count: %v", namespace, want)
		}
	}
}

// The nodes do not have the image, so the rollout from enforce to observe never ends.
func observeKeepsItsRights(ctx context.Context, t *testing.T, world *rig.Rig, upgrade func() error) {
	const name = "first-ha-sidecar"
	wantRight := func(want bool, when string) {
		t.Helper()
		must(t, upgrade())
		role, err := world.Client.RbacV1().ClusterRoles().Get(ctx, rig.SidecarNamespace+":"+name+"-hacontroller", metav1.GetOptions{})
		must(t, err)
		if got := slices.ContainsFunc(role.Rules, func(r rbacv1.PolicyRule) bool { return slices.Contains(r.Verbs, "delete") }); got != want {
			t.Errorf("%s, the rules are %v", when, role.Rules)
		}
	}
	enforces := func() bool {
		return slices.ContainsFunc(world.InstalledPods(), func(p *v1.Pod) bool { return slices.Contains(p.Spec.Containers[0].Args, "--failover-mode=enforce") })
	}
	world.MustAwait(ctx, t, "a pod enforces", enforces)
	wantRight(true, "at the switch")
	wantRight(true, "during the rollout")

	must(t, world.Client.AppsV1().Deployments(rig.SidecarNamespace).Delete(ctx, name, metav1.DeleteOptions{}))
	world.MustAwait(ctx, t, "no pod enforces", func() bool { return !enforces() })
	attachments := world.Client.StorageV1().VolumeAttachments()
	va, err := attachments.Create(ctx, &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: "recorded", Annotations: map[string]string{volume.AnnotationFenced: "{}"}},
		Spec: storagev1.VolumeAttachmentSpec{
			Attacher: "csi.example.com", NodeName: "node-1", Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new("data")},
		},
	}, metav1.CreateOptions{})
	must(t, err)
	wantRight(true, "with a recorded move")

	va.Annotations = nil
	_, err = attachments.Update(ctx, va, metav1.UpdateOptions{})
	must(t, err)
	wantRight(false, "after the move")
	// The power fence's taint removes pods too.
	awaitDenied(ctx, t, world, clientOf(ctx, t, world, name), addTaint(v1.TaintNodeOutOfService, volume.PowerTaintValue("b2"), "NoExecute"))
}
