//go:build integration

package compat

import (
	"context"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// firstWithPowerFence is the index of the first commit that has ha-sidecar cluster.
	firstWithPowerFence = 2

	powerRecord = "ha-sidecar.io/power-fence"
)

// The version changes while the machine is being switched off, and while it is off and its node has the taint.
func TestEachFinishesThePowerFenceOfTheOther(t *testing.T) {
	forEachFormat(t, firstWithPowerFence, func(t *testing.T, last release) {
		for _, interrupted := range []bmc.Action{bmc.ForceOff, bmc.On} {
			t.Run(string(interrupted), func(t *testing.T) {
				fx := start(t, last, func(cfg *rig.Config) {
					asCluster(cfg)
					cfg.Redfish = true
				})
				for i, next := range last.successors() {
					fx.handOverPowerFence(rig.Context(t, changeTimeout), fx.Nodes[i], interrupted, next)
				}
				fx.must(fx.CheckLedgers(t.Context()))
			})
		}
	})
}

// asCluster runs `ha-sidecar cluster`, and lets nodes fail quickly.
func asCluster(cfg *rig.Config) {
	cfg.ClusterMode = true
	cfg.Health, cfg.FeatureGates = "none", "CSIVolumeHealth=false"
	cfg.Values = append([]string{"failover.mode=enforce", "failover.maxFailingNodes=100%", "failover.holdOff=1s"}, leaseValues...)
	cfg.NodeArgs = append(cfg.NodeArgs, "--lease-duration=16s")
	cfg.SidecarArgs = append(cfg.SidecarArgs, "--lease-grace=3s")
	cfg.ClusterArgs = append(cfg.ClusterArgs, "kube-controller-manager=--node-monitor-grace-period=16s", "kube-controller-manager=--node-monitor-period=1s")
}

// handOverPowerFence cuts off a node that has never been switched, and changes the version during an action.
func (fx *fixture) handOverPowerFence(ctx context.Context, node *rig.Node, interrupted bmc.Action, next rig.Release) {
	fx.t.Helper()
	name, boot := "on-"+node.Name, fx.Node(node.Name).Status.NodeInfo.BootID
	requests := func(action bmc.Action) int { return len(fx.Redfish.Arrivals(node.Name, action)) }
	_, err := fx.NewVolume(ctx, name)
	fx.must(err)
	fx.cordonOthers(ctx, node, true)
	old := fx.writer(ctx, name, node.Name)
	fx.cordonOthers(ctx, node, false)
	fx.must(fx.Await(ctx, old.Name+" writes", func() bool {
		lines, err := fx.Lines(name)
		return err == nil && len(lines) > 0
	}))
	if requests(bmc.ForceOff) > 0 {
		fx.t.Fatalf("%s was switched off before it failed", node.Name)
	}

	release := fx.Redfish.Hold(node.Name, interrupted)
	fx.must(node.Partition(ctx))
	fx.must(fx.Await(ctx, node.Name+" is asked for "+string(interrupted), func() bool { return requests(interrupted) > 0 }))
	fx.killReplicas()
	before := requests(interrupted)
	fx.switchTo(ctx, next)
	fx.must(fx.Await(ctx, "the next version repeats "+string(interrupted), func() bool { return requests(interrupted) > before }))
	if tainted := rig.HasTaint(fx.Node(node.Name), v1.TaintNodeOutOfService); tainted == node.IsOn() {
		fx.t.Errorf("%s is on: %v, and has the taint: %v", node.Name, node.IsOn(), tainted)
	}
	release()

	fx.awaitMoved(ctx, name, old)
	fx.must(fx.Client.AppsV1().StatefulSets(rig.Namespace).Delete(ctx, name, metav1.DeleteOptions{}))
	fx.must(fx.Await(ctx, node.Name+" has booted, and has no taint and no record", func() bool {
		n := fx.Node(node.Name)
		return n.Status.NodeInfo.BootID != boot && len(n.Spec.Taints) == 0 && n.Annotations[powerRecord] == ""
	}))
	fx.must(fx.Await(ctx, old.Name+" is gone", func() bool { return fx.Pod(rig.Namespace, old.Name) == nil }))
}

func (fx *fixture) cordonOthers(ctx context.Context, node *rig.Node, cordoned bool) {
	fx.t.Helper()
	for _, other := range fx.Nodes {
		if other != node {
			fx.must(fx.Cordon(ctx, other.Name, cordoned))
		}
	}
}
