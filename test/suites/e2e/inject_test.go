//go:build integration

package e2e

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// breakPath breaks the path from the pod's node to the volume.
func (db *database) breakPath(ctx context.Context) {
	db.t.Helper()
	node := db.pod.Spec.NodeName
	rig.Must(db.t, db.Driver.FailPath(ctx, db.id(), node))
	if !slices.Contains(db.failed, node) {
		db.failed = append(db.failed, node)
	}
}

func (db *database) repairPaths(ctx context.Context) {
	db.t.Helper()
	for _, node := range db.failed {
		rig.Check(db.t, db.Driver.HealPath(ctx, db.id(), node))
	}
	db.failed = nil
}

const unpublish = "ControllerUnpublishVolume"

// inject injects a controller fault for the database's volume and current node until the test ends.
func (db *database) inject(ctx context.Context, f simctl.Fault) (id string) {
	db.t.Helper()
	f.Volume, f.Node = db.id(), db.pod.Spec.NodeName
	return inject(ctx, db.t, db.Driver, f)
}

// inject injects a fault into a driver process until the test ends.
func inject(ctx context.Context, t *testing.T, driver *simctl.Client, f simctl.Fault) (id string) {
	t.Helper()
	id, err := driver.Inject(ctx, f)
	rig.Must(t, err)
	rig.Cleanup(t, testTimeout, func(ctx context.Context) {
		faults, err := driver.Faults(ctx)
		if err == nil && slices.ContainsFunc(faults, func(f simctl.FaultStatus) bool { return f.ID == id }) {
			err = driver.Clear(ctx, id)
		}
		rig.Check(t, err)
	})
	return id
}

func (db *database) awaitHits(ctx context.Context, id string, n int) {
	db.t.Helper()
	if _, err := db.Driver.AwaitHits(ctx, id, n); err != nil {
		db.t.Fatal(err)
	}
}

// hangContainerStop makes the pod's node unable to stop containers until the test ends.
func (db *database) hangContainerStop(ctx context.Context) {
	db.t.Helper()
	node := db.NodeNamed(db.pod.Spec.NodeName)
	rig.Must(db.t, node.Agent.Inject(ctx, nodectl.HangKill))
	rig.Cleanup(db.t, testTimeout, func(ctx context.Context) { rig.Check(db.t, node.Agent.Release(ctx)) })
}

// partition disconnects the database's node from the API server. Its processes keep running.
func (db *database) partition(ctx context.Context) *rig.Node {
	db.t.Helper()
	node := db.NodeNamed(db.pod.Spec.NodeName)
	rig.Must(db.t, node.Agent.Inject(ctx, nodectl.Partition))
	return node
}

// reboot powers the node off and on and waits for its new boot ID.
func (w *world) reboot(ctx context.Context, t *testing.T, node string) {
	t.Helper()
	n := w.NodeNamed(node)
	before := w.Node(node).Status.NodeInfo.BootID
	_ = n.Agent.Inject(ctx, nodectl.PowerOff) // the agent may exit before it answers
	n.KillAgent()
	rig.Must(t, n.StartAgent(ctx))
	w.MustAwait(ctx, t, node+" has booted", func() bool { return w.Node(node).Status.NodeInfo.BootID != before })
}

// powerOff powers a node off. Kubernetes does not notice that before reveal is called, because the node's status
// gets heartbeats until then. Its Lease does not.
func (w *world) powerOff(ctx context.Context, t *testing.T, node string) (reveal func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(ctx)
	var heartbeats sync.WaitGroup
	reveal = func() { cancel(); heartbeats.Wait() }
	t.Cleanup(reveal)
	heartbeats.Go(func() {
		wait.UntilWithContext(ctx, func(ctx context.Context) {
			patch := fmt.Appendf(nil, `{"status":{"conditions":[{"type":"Ready","lastHeartbeatTime":%q}]}}`, time.Now().Format(time.RFC3339))
			if _, err := w.Client.CoreV1().Nodes().PatchStatus(ctx, node, patch); ctx.Err() == nil {
				rig.Check(t, err)
			}
		}, time.Second)
	})
	rig.Must(t, w.NodeNamed(node).Agent.Inject(ctx, nodectl.PowerOff))
	return reveal
}

// declareOff taints a node as a cloud does once the machine is off.
func (w *world) declareOff(ctx context.Context, t *testing.T, node string) {
	t.Helper()
	rig.Must(t, w.DeclareShutDown(ctx, node))
}

// powerOn starts a node that is off, and waits until pods can use it again.
func (w *world) powerOn(ctx context.Context, t *testing.T, node string) {
	t.Helper()
	rig.Must(t, w.NodeNamed(node).StartAgent(ctx))
	rig.Must(t, w.AwaitNodeReady(ctx, node))
	rig.Must(t, w.Taint(ctx, node, cloudapi.TaintNodeShutdown, false))
	rig.Must(t, w.Cordon(ctx, node, false))
	w.MustAwait(ctx, t, node+" has no taint", func() bool { return len(w.Node(node).Spec.Taints) == 0 })
}

// recoverNode brings a failed node back and checks that its hold is released only if it rebooted.
func (db *database) recoverNode(ctx context.Context, node *rig.Node, fault nodectl.Fault) {
	db.t.Helper()
	start := node.StartAgent
	if fault == nodectl.Partition {
		start = func(ctx context.Context) error { return node.Agent.Release(ctx, fault) }
	}
	rig.Must(db.t, start(ctx))
	db.await(ctx, node.Name+" is back", func() bool { return nodestate.Reported(db.Node(node.Name)).Ready() })
	switch {
	case fault != nodectl.Partition:
		db.await(ctx, node.Name+" may have volumes again, since it was rebooted", func() bool { return !held(db.Node(node.Name)) })
	case !held(db.Node(node.Name)):
		db.t.Errorf("%s may have volumes again, and was not rebooted", node.Name)
	}
	db.awaitWrite(ctx)
}

// cordon changes whether the scheduler may use a node.
func (db *database) cordon(ctx context.Context, node string, cordoned bool) {
	db.t.Helper()
	rig.Must(db.t, db.Cordon(ctx, node, cordoned))
}

// cordonUntilCleanup keeps pods off the pod's node until the test ends.
func (db *database) cordonUntilCleanup(ctx context.Context) {
	db.t.Helper()
	node := db.pod.Spec.NodeName
	rig.Cleanup(db.t, testTimeout, func(ctx context.Context) { db.cordon(ctx, node, false) })
	db.cordon(ctx, node, true)
}
