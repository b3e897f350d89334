package e2e

import (
	"context"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// A restarted agent reports no volumes in use although the fenced volume is still mounted. The node stays
// held until it reboots.
func TestFoundA1_AgentRestartKeepsTheHold(t *testing.T) {
	ctx, w, node := parallelTest(t)
	db := w.startDatabase(ctx, t, "found-a1", node)
	n := w.NodeNamed(node)
	mounted := inject(ctx, t, n.Driver, simctl.Fault{Method: "NodeUnpublishVolume", Volume: db.id(), Hang: true})
	db.breakPath(ctx)
	db.awaitMoved(ctx)
	db.repairPaths(ctx)
	db.await(ctx, "the node is held for a fenced volume", func() bool { return db.fencedOn(node) })

	n.KillAgent()
	restarted := time.Now()
	rig.Must(t, n.StartAgent(ctx))
	unique := volume.UniqueName(rig.Driver, volume.Handle(db.id()))
	var empty time.Time
	db.await(ctx, "the node reports no volume in use", func() bool {
		var ok bool
		empty, ok = w.Observer.First(restarted, func(ch rig.Change) bool {
			is, ok := ch.New.(*v1.Node)
			return ok && is.Name == node && !slices.Contains(is.Status.VolumesInUse, unique)
		})
		return ok
	})
	db.await(ctx, "ha-sidecar has read the node since", func() bool {
		requests, err := w.Requests()
		return err == nil && slices.ContainsFunc(requests, func(q rig.Request) bool {
			return q.Verb == "get" && q.Resource == "nodes" && q.Name == node && q.Begun.After(empty.Add(suspectFor))
		})
	})
	if !held(w.Node(node)) || !db.fencedOn(node) {
		t.Errorf("the node was released with the volume mounted: %v", w.Node(node).Annotations)
	}

	rig.Must(t, n.Driver.Clear(ctx, mounted))
	w.reboot(ctx, t, node)
	db.awaitHoldReleased(ctx, node)
}

// fencedOn reports whether the node's hold record lists the volume as fenced.
func (db *database) fencedOn(node string) bool {
	n := db.Node(node)
	if n == nil {
		return false
	}
	rec, err := volume.ParseHoldRecord(n.Annotations[volume.HoldKey(rig.Driver)])
	return err == nil && slices.ContainsFunc(rec.Volumes, func(v volume.HeldVolume) bool { return v.PV == db.pv.Name && v.Fenced })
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

// A pod that tolerates all taints returns to the held node after the path has recovered. The hold is
// released while the pod uses the volume there.
func TestFoundB3_PodComesBackToTheHeldNode(t *testing.T) {
	ctx, w, node := parallelTest(t)
	db := w.startDatabase(ctx, t, "found-b3", node, func(p *v1.PodTemplateSpec) {
		p.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}}
	})
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverEvicted", "")
	db.repairPaths(ctx)
	db.awaitReplaced(ctx)
	if db.pod.Spec.NodeName != node {
		t.Fatalf("the pod runs on %s, want %s", db.pod.Spec.NodeName, node)
	}
	db.awaitHoldReleased(ctx, node)
	db.wantUntouched(ctx)
}
