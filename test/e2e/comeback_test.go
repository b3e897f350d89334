package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// A pod returns to a node whose storage path is still broken. The volume cannot be mounted, so no health
// check covers it. The pod is moved again.
func TestFoundB5_PodThatComesBackToTheBrokenPath(t *testing.T) {
	w := sharedWorld(t)
	node := w.node(t)
	// Allow for two moves and the failing mount between them.
	ctx, cancel := context.WithTimeoutCause(t.Context(), 2*caseBound, fmt.Errorf("it took longer than %v", 2*caseBound))
	defer cancel()
	db := w.database(ctx, t, "comeback", node)
	db.fails(ctx)
	db.moves(ctx)
	db.await(ctx, "the hold comes off", func() bool { return !held(w.Node(node)) })
	db.await(ctx, "it is noted that the volume failed on "+node, func() bool {
		pv := w.PV(db.pv.Name)
		return pv != nil && pv.Annotations["ha-sidecar.io/failed-nodes"] == node
	})
	broken := w.nodeNamed(node).Driver
	fault := inject(ctx, t, broken, simctl.Fault{
		Method: "NodeStageVolume", Volume: db.id(), Node: node, Code: codes.Internal, Message: "no path to the array",
	})

	db.sentTo(ctx, node)
	if _, err := broken.AwaitHits(ctx, fault, 1); err != nil {
		t.Fatal(err)
	}
	db.moves(ctx)
	if !slices.ContainsFunc(w.Events(db.name, "VolumeConditionAbnormal"), func(e *v1.Event) bool {
		return strings.Contains(e.Message, "(MountFails)")
	}) {
		t.Error("no event on the claim reports the mount that fails")
	}
}

// sentTo deletes the pod and forces its replacement onto node by cordoning all others.
func (db *database) sentTo(ctx context.Context, node string) {
	db.t.Helper()
	cordon := func(ctx context.Context, value string) {
		for _, n := range db.Nodes {
			if n.Name == node {
				continue
			}
			patch := []byte(`{"spec":{"unschedulable":` + value + `}}`)
			if _, err := db.Client.CoreV1().Nodes().Patch(ctx, n.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
				db.t.Error(err)
			}
		}
	}
	defer func() {
		ctx, cancel := cleanupContext()
		defer cancel()
		cordon(ctx, "null")
	}()
	cordon(ctx, "true")
	old := db.pod.UID
	if err := db.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, db.pod.Name, deleteNow(old)); err != nil {
		db.t.Fatal(err)
	}
	db.await(ctx, "the next pod is on "+node, func() bool {
		pod := db.Pod(rig.Namespace, db.name+"-0")
		if pod == nil || pod.UID == old || pod.Spec.NodeName != node {
			return false
		}
		db.pod = pod
		return true
	})
}
