//go:build integration

package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// nodeFailure is a database and the node that fails under it.
type nodeFailure struct {
	*database
	node *rig.Node
	// fence is the ID of the fault that makes fencing fail, if any.
	fence string
}

// Several nodes fail at once. Each returns, or has its Node recreated, at a different step of the move.
func TestNodeReturns(t *testing.T) {
	t.Parallel()
	cases := []struct {
		name  string
		fault nodectl.Fault
		// unrecorded makes the API server reject the fence record. unfenced makes the driver fail the fence.
		unrecorded, unfenced bool
		run                  func(ctx context.Context, l *nodeFailure)
	}{
		{name: "before-the-record", fault: nodectl.Partition, unrecorded: true, run: returnsUnrecorded},
		{name: "after-the-record", fault: nodectl.Partition, unfenced: true, run: returnsRecorded},
		{name: "longhorn2848-deleted-before-the-record", fault: nodectl.PowerOff, unrecorded: true, run: deletedUnrecorded},
		{name: "longhorn3149-deleted-and-made-again-in-the-move", fault: nodectl.Partition, unfenced: true, run: recreatedDuringMove},
		{name: "deleted-and-made-again-after-the-move", fault: nodectl.Partition, run: recreatedAfterMove},
	}
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.Nodes = len(cases) + 2
		cfg.Values = append(cfg.Values, longLeases...)
		cfg.ClusterArgs = cfg.ClusterArgs[1:] // checks every 2 s what is attached: a deleted Node has no status.volumesInUse to change
	})
	ctx := testContext(t)
	all := make([]*nodeFailure, len(cases))
	for i, tc := range cases {
		node := w.Nodes[i]
		all[i] = &nodeFailure{database: w.createDatabase(ctx, t, tc.name, node.Name), node: node}
		if tc.unrecorded {
			w.refuseRecords(ctx, t, node.Name)
		}
	}
	for i, tc := range cases {
		l := all[i]
		if l.awaitFirstPod(ctx); l.pod.Spec.NodeName != l.node.Name {
			t.Fatalf("%s runs on %s and not on %s", l.name, l.pod.Spec.NodeName, l.node.Name)
		}
		l.awaitWrite(ctx)
		if tc.unrecorded {
			l.awaitRecordsRefused(ctx)
		}
		if tc.unfenced {
			l.fence = l.inject(ctx, simctl.Fault{Method: unpublish, Code: codes.Unavailable, Message: "array is busy"})
		}
	}
	for i, tc := range cases {
		rig.Must(t, all[i].node.Agent.Inject(ctx, tc.fault))
	}
	for i, tc := range cases {
		// Not in parallel: a subtest could wait for its turn until Kubernetes evicts the pod of the failed node.
		t.Run(tc.name, func(t *testing.T) {
			ctx := testContext(t)
			reportTo(t, all[i].database)
			all[i].await(ctx, "the node is held", func() bool { return held(w.Node(all[i].node.Name)) })
			began := time.Now()
			tc.run(ctx, all[i])
			t.Logf("over %v after the node was held", time.Since(began))
		})
	}
}

// Until the fence is recorded, the move can be canceled: the pod stays and keeps writing.
func returnsUnrecorded(ctx context.Context, l *nodeFailure) {
	l.awaitEvent(ctx, "FailoverStepFailed", "no fence is recorded")
	l.reconnect(ctx)
	l.awaitHoldReleased(ctx, l.node.Name)
	l.acceptRecords(ctx)
	l.wantUntouched(ctx)
	l.awaitWrite(ctx)
}

// Once the fence is recorded, the pod moves and the node is held until it reboots.
func returnsRecorded(ctx context.Context, l *nodeFailure) {
	l.awaitHits(ctx, l.fence, 1)
	l.reconnect(ctx)
	l.clearFenceFault(ctx)
	l.awaitMoved(ctx)
	l.awaitHeld(ctx)
}

// A Node that is deleted while down still counts as failed. Its pods move without waiting 7 minutes for
// Kubernetes to detach the volume.
func deletedUnrecorded(ctx context.Context, l *nodeFailure) {
	l.awaitEvent(ctx, "FailoverStepFailed", "no fence is recorded")
	l.deleteNode(ctx)
	l.acceptRecords(ctx)
	l.awaitMoved(ctx)
	rig.Must(l.t, l.node.StartAgent(ctx))
	l.await(ctx, "the new Node is ready, and was rebooted", func() bool {
		node := l.Node(l.node.Name)
		return node != nil && nodestate.Reported(node).Ready() && !held(node)
	})
}

// The new Node of the same machine is held like the old one.
func recreatedDuringMove(ctx context.Context, l *nodeFailure) {
	l.awaitHits(ctx, l.fence, 1)
	l.deleteNode(ctx)
	l.reconnect(ctx)
	l.clearFenceFault(ctx)
	l.awaitMoved(ctx)
	l.awaitHeld(ctx)
}

// The same applies after the move, and the old pod's containers are stopped.
func recreatedAfterMove(ctx context.Context, l *nodeFailure) {
	old := l.pod
	l.awaitMoved(ctx)
	l.deleteNode(ctx)
	l.reconnect(ctx)
	l.await(ctx, "the old pod has ended", func() bool {
		status, err := l.node.Agent.Status(ctx)
		return err == nil && !slices.ContainsFunc(status.Pods, func(p nodectl.Pod) bool { return p.UID == string(old.UID) })
	})
	l.awaitHeld(ctx)
}

// reconnect ends the partition of the node, and waits until its Node is ready.
func (l *nodeFailure) reconnect(ctx context.Context) {
	l.t.Helper()
	rig.Must(l.t, l.node.Agent.Release(ctx))
	l.await(ctx, l.node.Name+" is back", func() bool {
		node := l.Node(l.node.Name)
		return node != nil && nodestate.Reported(node).Ready()
	})
}

// awaitHeld checks that the node, which has not rebooted, is held for the fenced volume.
func (l *nodeFailure) awaitHeld(ctx context.Context) {
	l.t.Helper()
	l.await(ctx, l.node.Name+" is held for the volume that was fenced", func() bool {
		node := l.Node(l.node.Name)
		rec, err := volume.ParseHoldRecord(node.Annotations[volume.HoldKey(rig.Driver)])
		return err == nil && held(node) && slices.ContainsFunc(rec.Volumes, func(v volume.HeldVolume) bool { return v.PV == l.pv.Name && v.Fenced })
	})
	l.awaitWrite(ctx)
}

func (l *nodeFailure) clearFenceFault(ctx context.Context) {
	l.t.Helper()
	rig.Must(l.t, l.Driver.Clear(ctx, l.fence))
}

func (l *nodeFailure) deleteNode(ctx context.Context) {
	l.t.Helper()
	rig.Must(l.t, l.Client.CoreV1().Nodes().Delete(ctx, l.node.Name, metav1.DeleteOptions{}))
}

// refuseRecords installs an admission policy that rejects fence records for the node.
func (w *world) refuseRecords(ctx context.Context, t *testing.T, node string) {
	t.Helper()
	rig.Must(t, w.AddAdmissionRule(ctx, "no-records-"+node, rig.AdmissionRule{
		Operation: admissionv1.Update, Group: "storage.k8s.io", Resource: "volumeattachments",
		Allow:   fmt.Sprintf(`object.spec.nodeName != %q || !(%q in object.metadata.?annotations.orValue({}))`, node, volume.AnnotationFenced),
		Message: "no fence is recorded",
	}))
}

// awaitRecordsRefused waits until the admission policy is in effect.
func (l *nodeFailure) awaitRecordsRefused(ctx context.Context) {
	l.t.Helper()
	patch := []byte(`{"metadata":{"annotations":{"` + volume.AnnotationFenced + `":"a try"}}}`)
	l.await(ctx, "the API server refuses fence records", func() bool {
		_, err := l.Client.StorageV1().VolumeAttachments().Patch(ctx, l.attachment(l.node.Name).Name, types.MergePatchType, patch,
			metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}})
		return apierrors.IsInvalid(err)
	})
}

func (l *nodeFailure) acceptRecords(ctx context.Context) {
	l.t.Helper()
	rig.Must(l.t, l.DisableAdmissionRule(ctx, "no-records-"+l.node.Name))
}
