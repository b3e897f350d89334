//go:build integration && real

package iscsi

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/san"
)

func TestDetachFenceDamagesNoOtherVolume(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t, testTimeout)
	startWorld(ctx, t, san.NetApp, clusterMode()).failOverBesideBystanders(ctx, t)
}

func TestUnpublishFenceDamagesNoOtherVolume(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t, testTimeout)
	cfg := rig.Config{Values: []string{"failover.fence=detach", "nodeMonitor.enabled=true"}}
	startWorld(ctx, t, san.NetApp, cfg).failOverBesideBystanders(ctx, t)
}

func (w *world) failOverBesideBystanders(ctx context.Context, t *testing.T) {
	disk := w.newDisk(ctx, t, "db", rig.Class)
	template, err := rig.WriterPod("db", fencedNode)
	rig.Must(t, err)
	template.Spec.Containers[0].Command = append(template.Spec.Containers[0].Command, "--interval=200ms")
	old, err := w.RunStatefulSet(ctx, "db", template)
	rig.Must(t, err)
	if old.Spec.NodeName != fencedNode {
		t.Fatalf("the pod runs on %s", old.Spec.NodeName)
	}
	w.awaitSynced(ctx, t, old)

	t.Log("The node is cut off, and its pod moves.")
	node := w.NodeNamed(fencedNode)
	rig.Must(t, node.Partition(ctx))
	successor, err := w.AwaitRunning(ctx, old.Name, string(old.UID))
	rig.Must(t, err)
	if first, synced := w.awaitSynced(ctx, t, successor)[0], w.awaitSynced(ctx, t, old); first <= slices.Max(synced) {
		t.Errorf("the old pod has synced line %d, but its successor begins with line %d", slices.Max(synced), first)
	}
	w.bindBystander(ctx, t, "while-cut-off")

	t.Log("The node returns, and cannot unmount.")
	rig.Must(t, node.Reconnect(ctx))
	rig.Must(t, w.AwaitNodeReady(ctx, fencedNode))
	w.bindBystander(ctx, t, "after-return")

	t.Log("The administrator frees the node, which then gets volumes again.")
	w.guest.failQueuedWrites(ctx, t, disk)
	w.wantBystandersUnharmed(ctx, t, disk, "after-return")
}

// awaitSynced returns the numbers of the lines that a writer has synced, once there is one.
func (w *world) awaitSynced(ctx context.Context, t *testing.T, pod *v1.Pod) (numbers []int) {
	t.Helper()
	await(ctx, t, "the pod on "+pod.Spec.NodeName+" has synced a line", func() bool {
		logs, err := filepath.Glob(w.NodeNamed(pod.Spec.NodeName).ContainerLogs(string(pod.UID)))
		rig.Must(t, err)
		for _, path := range logs {
			content, err := os.ReadFile(path)
			rig.Must(t, err)
			for line := range strings.Lines(string(content)) {
				var number int
				if _, err := fmt.Sscanf(line, "synced %d", &number); err == nil {
					numbers = append(numbers, number)
				}
			}
		}
		return len(numbers) > 0
	})
	return numbers
}
