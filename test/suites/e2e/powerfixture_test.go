//go:build integration

package e2e

import (
	"context"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const powerRecord = "ha-sidecar.io/power-fence"

// These are the findings of status before any power test: by default, and with requireProof off.
var (
	untestedDevices = []string{"PowerUnproven", "DeadNode:NoPowerFence"}
	unproven        = []string{"PowerUnproven", "DeadNode:PowerUnproven"}
)

// powerWorld is a clusterWorld whose nodes fence_redfish can switch. It checks the order of the steps of every fence.
func powerWorld(t *testing.T, changes ...func(*rig.Config)) *world {
	t.Helper()
	w := clusterWorld(t, append(changes, func(cfg *rig.Config) { cfg.Redfish, cfg.MaxOffsPerHour = true, 100 })...)
	for _, node := range w.Nodes {
		w.Redfish.Add(node.Name, checkedPower{node, w, t})
	}
	return w
}

// checkedPower reads the API server at the moment at which a node is switched.
type checkedPower struct {
	*rig.Node
	w *world
	t *testing.T
}

func (p checkedPower) SwitchOff(ctx context.Context) error {
	node, err := p.w.Client.CoreV1().Nodes().Get(ctx, p.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if p.IsOn() && rig.HasTaint(node, v1.TaintNodeOutOfService) {
		p.t.Errorf("%s had the taint out-of-service before it was switched off", p.Name)
	}
	return p.Node.SwitchOff(ctx)
}

func (p checkedPower) SwitchOn(ctx context.Context) error {
	pods, err := p.w.Client.CoreV1().Pods(rig.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + p.Name})
	if err != nil {
		return err
	}
	if !p.IsOn() && len(pods.Items) > 0 {
		p.t.Errorf("%s is switched on while pod %s is bound to it", p.Name, pods.Items[0].Name)
	}
	return p.Node.SwitchOn(ctx)
}

// powerCalls counts the requests for an action on all nodes.
func (w *world) powerCalls(action bmc.Action) (n int) {
	for _, node := range w.Nodes {
		n += len(w.Redfish.Arrivals(node.Name, action))
	}
	return n
}

// hold delays an action on a system until the test ends, or release is called.
func (w *world) hold(t *testing.T, system string, action bmc.Action) (release func()) {
	release = w.Redfish.Hold(system, action)
	t.Cleanup(release)
	return release
}

// awaitCalls waits until n requests for an action have arrived since a time.
func (w *world) awaitCalls(ctx context.Context, t *testing.T, system string, action bmc.Action, n int, since time.Time) {
	t.Helper()
	w.MustAwait(ctx, t, system+" is asked for "+string(action), func() bool {
		return len(slices.DeleteFunc(w.Redfish.Arrivals(system, action), since.After)) >= n
	})
}

// powerFailure is the failure of one node, from which the power fence is to recover.
type powerFailure struct {
	*world
	t     *testing.T
	node  string
	dbs   []*database
	began time.Time
	// offs is how many `off` requests all nodes should have had at the end.
	offs int
	boot string
}

// fail injects a fault on the node of the databases.
func (w *world) fail(ctx context.Context, t *testing.T, fault func(*rig.Node, context.Context) error, dbs ...*database) *powerFailure {
	t.Helper()
	node := dbs[0].pod.Spec.NodeName
	f := &powerFailure{
		world: w, t: t, node: node, dbs: dbs, began: time.Now(), offs: w.powerCalls(bmc.ForceOff) + 1, boot: w.Node(node).Status.NodeInfo.BootID,
	}
	rig.Must(t, fault(w.NodeNamed(node), ctx))
	return f
}

func (f *powerFailure) awaitCall(ctx context.Context, action bmc.Action, n int) {
	f.t.Helper()
	f.awaitCalls(ctx, f.t, f.node, action, n, f.began)
}

// awaitTaint waits until the node has had the taint, which names the failed boot.
func (f *powerFailure) awaitTaint(ctx context.Context) {
	f.t.Helper()
	f.MustAwait(ctx, f.t, f.node+" has had the taint", func() bool {
		_, seen := f.Observer.First(f.began, func(ch rig.Change) bool {
			node, ok := ch.New.(*v1.Node)
			return ok && node.Name == f.node && node.Annotations[powerRecord] != "" && slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool {
				return t.Key == v1.TaintNodeOutOfService && t.Value == "ha-sidecar."+f.boot && t.Effect == v1.TaintEffectNoExecute
			})
		})
		return seen
	})
}

// awaitEnd waits until the databases write elsewhere and the node is back by itself, with a new boot.
func (f *powerFailure) awaitEnd(ctx context.Context) {
	f.t.Helper()
	f.awaitTaint(ctx)
	for _, db := range f.dbs {
		db.awaitMoved(ctx)
	}
	moved := time.Since(f.began)
	f.MustAwait(ctx, f.t, f.node+" has booted", func() bool { return f.Node(f.node).Status.NodeInfo.BootID != f.boot })
	f.awaitClean(ctx, f.t, f.node)
	f.t.Logf("the pods write elsewhere after %v, and %s is back after %v", moved, f.node, time.Since(f.began))
	for _, db := range f.dbs {
		db.wantMovedOnce()
	}
	if n := f.powerCalls(bmc.ForceOff); n != f.offs {
		f.t.Errorf("there were %d requests to switch a machine off, want %d", n, f.offs)
	}
}

// watchFor gives ha-sidecar the time to make a wrong decision.
func watchFor(ctx context.Context, t *testing.T, d time.Duration) {
	t.Helper()
	select {
	case <-time.After(d):
	case <-ctx.Done():
		t.Fatal(context.Cause(ctx))
	}
}
