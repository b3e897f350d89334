//go:build integration

package compat

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// firstWithNodeRecords is the index of the first commit that has the node monitor and the network fence.
const firstWithNodeRecords = 1

// lastWithOwnTaint is the index of the last commit that taints a node out-of-service after a storage fence.
const lastWithOwnTaint = 1

// A rollout replaces the leader and the node monitors at different times.
func TestEachActsOnTheReportsOfTheOther(t *testing.T) {
	forEachFormat(t, firstWithNodeRecords, func(t *testing.T, last release) {
		fx := start(t, last, func(cfg *rig.Config) {
			cfg.Health = "none"
			cfg.Values = append(cfg.Values, "nodeMonitor.enabled=true", "nodeMonitor.interval=1s")
		})
		for i, leader := range last.successors() {
			ctx := rig.Context(t, changeTimeout)
			fx.switchTo(ctx, leader)
			name, node := fmt.Sprintf("reported-%d", i), fx.Nodes[i]
			old := fx.database(ctx, name, node.Name)
			handle, err := fx.Handle(name)
			fx.must(err)
			fx.must(fx.Driver.FailPath(ctx, handle, old.Spec.NodeName))
			fx.awaitMoved(ctx, name, old)
			fx.must(fx.Driver.HealPath(ctx, handle, old.Spec.NodeName))
			fx.must(fx.Await(ctx, "the node is not held any more", func() bool { return !fx.held(old.Spec.NodeName) }))
			for _, n := range fx.Nodes {
				fx.must(n.Monitor.Stop(changeTimeout))
				fx.must(n.StartMonitor(ctx))
			}
		}
		fx.check(t.Context())
	})
}

// The third round shows that a fence which the release has lifted leaves nothing that misleads this version.
func TestEachLiftsTheNetworkFenceOfTheOther(t *testing.T) {
	forEachFormat(t, firstWithNodeRecords, func(t *testing.T, last release) {
		fx := start(t, last, func(cfg *rig.Config) {
			cfg.DriverArgs = []string{"--network-fence"}
			cfg.Values = append(cfg.Values, "failover.fence=network")
			if last.isReleased {
				// This version sets a fence too, and so needs the addresses.
				cfg.Values = append(cfg.Values, "failover.fenceAddresses={InternalIP}")
			}
			failNodesQuickly(cfg)
		})
		_, err := fx.NewClass(t.Context(), rig.Class, func(class *storagev1.StorageClass) {
			class.Parameters = map[string]string{"context/" + volume.ClusterParameter: "one"}
		})
		fx.must(err)
		node := fx.Nodes[2]
		lifters := last.successors()
		if last.isReleased {
			lifters = append(lifters, rig.Current)
		}
		for i, lifter := range lifters {
			ctx := rig.Context(t, changeTimeout)
			name := fmt.Sprintf("cut-off-%d", i)
			old := fx.database(ctx, name, node.Name)
			fx.must(node.Agent.Inject(ctx, nodectl.Partition))
			fx.awaitMoved(ctx, name, old)
			fx.switchTo(ctx, lifter)

			_ = node.Agent.Inject(ctx, nodectl.PowerOff) // the agent may exit before it answers
			node.KillAgent()
			fx.must(node.StartAgent(ctx))
			fx.must(fx.Await(ctx, "the rebooted node is not held any more", func() bool {
				n := fx.Node(node.Name)
				return !fx.held(node.Name) && len(n.Spec.Taints) == 0 && n.Annotations[volume.NetworkFenceKey(rig.Driver)] == ""
			}))
			ledger, err := fx.Driver.Ledger(ctx)
			fx.must(err)
			if lifted := slices.DeleteFunc(ledger, func(e state.Entry) bool { return e.Op != state.OpNetworkUnfence }); len(lifted) <= i {
				t.Fatalf("%d fences were lifted at the storage, want %d", len(lifted), i+1)
			}
		}
		fx.check(t.Context())
	})
}

func failNodesQuickly(cfg *rig.Config) {
	cfg.SidecarArgs = append(cfg.SidecarArgs, "--lease-grace=3s")
	cfg.ClusterArgs = append(cfg.ClusterArgs, "kube-controller-manager=--node-monitor-grace-period=8s", "kube-controller-manager=--node-monitor-period=1s")
}

// The version changes after the fence is recorded. kube-controller-manager notices the detach only if the next
// version takes the volume out of status.volumesInUse.
func TestEachFinishesTheMoveOffADeadNode(t *testing.T) {
	forEachFormat(t, firstWithNodeRecords, func(t *testing.T, last release) {
		withoutChecks := func(cfg *rig.Config) {
			failNodesQuickly(cfg)
			cfg.ClusterArgs = append(cfg.ClusterArgs, rig.NoAttachmentChecks)
		}
		if last.index <= lastWithOwnTaint {
			t.Run("its taint", func(t *testing.T) {
				fx := start(t, last, withoutChecks)
				fx.inheritOutOfServiceTaint(rig.Context(t, changeTimeout), fx.Nodes[0])
				fx.check(t.Context())
			})
		}

		fx := start(t, last, withoutChecks)
		node := fx.Nodes[0]
		for i, next := range last.successors() {
			ctx := rig.Context(t, changeTimeout)
			name := fmt.Sprintf("dead-%d", i)
			old := fx.database(ctx, name, node.Name)
			fence, err := fx.Driver.Inject(ctx, simctl.Fault{Method: "ControllerUnpublishVolume", Code: codes.Unavailable})
			fx.must(err)
			fx.must(node.Agent.Inject(ctx, nodectl.PowerOff))
			_, err = fx.Driver.AwaitHits(ctx, fence, 1)
			fx.must(err)
			fx.switchTo(ctx, next)
			fx.must(fx.Driver.Clear(ctx, fence))
			fx.awaitMoved(ctx, name, old)
			fx.must(node.StartAgent(ctx))
			fx.must(fx.Await(ctx, "the rebooted node has no taint", func() bool { return len(fx.Node(node.Name).Spec.Taints) == 0 }))
		}
		fx.check(t.Context())
	})
}

// inheritOutOfServiceTaint replaces an older commit while a dead node has its out-of-service taint, and waits until
// this version has removed the taint.
func (fx *fixture) inheritOutOfServiceTaint(ctx context.Context, node *rig.Node) {
	fx.t.Helper()
	const rule = "keep-out-of-service"
	has := func(object string) string {
		return fmt.Sprintf("%s.spec.?taints.orValue([]).exists(t, t.key == %q)", object, v1.TaintNodeOutOfService)
	}
	fx.must(fx.AddAdmissionRule(ctx, rule, rig.AdmissionRule{
		Operation: admissionv1.Update, Resource: "nodes", Allow: has("object") + " || !" + has("oldObject"), Message: "the taint stays",
	}))
	old := fx.database(ctx, "tainted", node.Name)
	fx.must(node.Agent.Inject(ctx, nodectl.PowerOff))
	fx.awaitMoved(ctx, "tainted", old)
	fx.switchTo(ctx, rig.Current)
	if !rig.HasTaint(fx.Node(node.Name), v1.TaintNodeOutOfService) {
		fx.t.Fatal("the older commit has left no taint, so nothing is tested")
	}
	fx.must(fx.DisableAdmissionRule(ctx, rule))
	fx.must(fx.Await(ctx, "the taint is removed", func() bool { return !rig.HasTaint(fx.Node(node.Name), v1.TaintNodeOutOfService) }))
}

// awaitMoved waits until the successor of a database's pod writes on another node.
func (fx *fixture) awaitMoved(ctx context.Context, name string, old *v1.Pod) {
	fx.t.Helper()
	pod, err := fx.AwaitRunning(ctx, old.Name, string(old.UID))
	fx.must(err)
	if pod.Spec.NodeName == old.Spec.NodeName {
		fx.t.Errorf("%s came back on %s", name, pod.Spec.NodeName)
	}
	_, err = fx.AwaitFirstWrite(ctx, name, pod)
	fx.must(err)
	_, err = fx.CheckVolume(name, string(old.UID), string(pod.UID))
	fx.must(err)
}
