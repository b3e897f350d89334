//go:build integration

package e2e

import (
	"context"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/addonsfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func TestClusterBlocksEveryAddressOfANode(t *testing.T) {
	ctx, w := addonsWorld(t, withValues("nodeMonitor.enabled=false"))
	dbs := w.writeFromThreeAddresses(ctx, t)
	dbs[0].partition(ctx)
	// The controller would delete the CSIAddonsNode, which has no plugin behind it.
	dbs[0].await(ctx, "there is a NetworkFence", func() bool {
		list, err := w.Dynamic.Resource(addonsfence.Fences).List(ctx, metav1.ListOptions{})
		return err == nil && len(list.Items) > 0
	})
	rig.Must(t, w.StartCSIAddons(ctx))
	for _, db := range dbs {
		db.awaitMoved(ctx)
		db.wantCutOff(ctx)
	}
}

func TestSidecarBlocksEveryAddressOfANode(t *testing.T) {
	ctx, w := storageWorld(t, map[string]string{"context/" + volume.ClusterParameter: "one"}, withValues("failover.fence=network"),
		func(cfg *rig.Config) { cfg.DriverArgs = []string{"--network-fence"} })
	rig.Must(t, w.InstallCSIAddons(ctx))
	dbs := w.writeFromThreeAddresses(ctx, t)
	dbs[0].partition(ctx)
	for _, db := range dbs {
		db.awaitMoved(ctx)
		db.wantCutOff(ctx)
	}
}

// addonsWorld is a storageWorld with the network fence of `ha-sidecar cluster`. It needs StartCSIAddons.
func addonsWorld(t *testing.T, changes ...func(*rig.Config)) (context.Context, *world) {
	t.Helper()
	ctx, w := storageWorld(t, rig.NetworkFenceParameters(), slices.Insert(changes, 0, asCluster(classfence.Network))...)
	rig.Must(t, w.InstallCSIAddons(ctx))
	rig.Must(t, w.CreateNetworkFenceSecret(ctx))
	return ctx, w
}

// writeFromThreeAddresses starts a database at each address of node-1. Each address is known in only one way: as the
// InternalIP, as the published sample, or as that of an interface.
func (w *world) writeFromThreeAddresses(ctx context.Context, t *testing.T) (dbs []*database) {
	t.Helper()
	const published, bridge = "192.0.2.1", "198.51.100.1"
	node := w.NodeNamed("node-1")
	node.KillDriver()
	rig.Must(t, node.RestartDriver(ctx, "--node-ip="+published, "--node-ip="+bridge))
	rig.Must(t, node.PublishAddress(ctx, published))
	rig.Must(t, node.ReportInterfaces(ctx, bridge))
	for _, name := range []string{"internal", "published", "bridge"} {
		dbs = append(dbs, w.newClaim(ctx, t, name).runOn(ctx, node.Name))
	}
	return dbs
}
