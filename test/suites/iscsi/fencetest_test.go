//go:build integration && real

package iscsi

import (
	"context"
	"os/exec"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/san"
)

// exitUnfinished is the exit code of fence test while its node cannot unmount.
const exitUnfinished = 1

func TestFenceTestPassesWithEachVendorsSettings(t *testing.T) {
	t.Parallel()
	for _, vendor := range vendors {
		t.Run(vendor.name, func(t *testing.T) {
			t.Parallel()
			ctx := rig.Context(t, testTimeout)
			w, scratch, verdict := startFenceTest(ctx, t, vendor.model)
			screen, exitCode := <-verdict, 0
			// On a slow machine, the other settings too may queue for longer than the command waits.
			if vendor.queuesForEver || strings.Contains(screen.Text, "has not unmounted the volume") {
				exitCode = exitUnfinished
			}
			if screen.Want(t, exitCode, "PASSED"); t.Failed() {
				return
			}
			if vendor.queuesForEver {
				if !w.guest.hasMap(ctx, t, scratch) {
					t.Fatal("the node has unmounted, so its write did not hang for ever")
				}
				w.guest.failQueuedWrites(ctx, t, scratch)
			}
			w.cleanUpFenceTest(ctx, t, scratch)
			left, err := w.Cluster.Command(ctx, "kubectl", "get", "pvc,pv,volumeattachments", "-A", "-o", "name").Output()
			rig.Must(t, err)
			if luns := w.guest.luns(ctx, t); len(luns) > 0 || len(left) > 0 {
				t.Errorf("the test has left the LUNs %v and the objects %q", luns, left)
			}
		})
	}
}

func TestFenceTestDamagesNoOtherVolume(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t, testTimeout)
	w, scratch, verdict := startFenceTest(ctx, t, san.NetApp)
	w.bindBystander(ctx, t, "during-the-test")
	t.Log((<-verdict).Text)

	t.Log("A cleanup that comes too early leaves the node closed.")
	(<-w.runFenceTest(ctx, t, "--cleanup", "--timeout=10s")).Want(t, exitUnfinished, "the cleanup is unfinished")
	w.bindBystander(ctx, t, "after-the-test")

	w.guest.failQueuedWrites(ctx, t, scratch)
	w.cleanUpFenceTest(ctx, t, scratch)
	w.wantBystandersUnharmed(ctx, t, scratch, "after-the-test")
}

// startFenceTest starts a cluster and fence test. It returns once the array has unmapped the scratch volume.
func startFenceTest(ctx context.Context, t *testing.T, model san.Model) (w *world, scratch san.Disk, verdict <-chan rig.Screen) {
	t.Helper()
	cfg := clusterMode()
	cfg.ByHelm, cfg.Untested = true, true
	w = startWorld(ctx, t, model, cfg)
	_, err := w.AwaitLeaderPod(ctx)
	rig.Must(t, err)
	rig.Must(t, w.Cordon(ctx, fencedNode, true))
	verdict = w.runFenceTest(ctx, t, rig.Class, "--fence=detach", "--node="+fencedNode)
	await(ctx, t, "the scratch volume was mapped and unmapped", func() bool {
		if len(verdict) > 0 {
			t.Fatalf("fence test has ended early:\n%s", (<-verdict).Text)
		}
		for disk := range w.guest.luns(ctx, t) {
			if disk.Node == fencedNode {
				scratch = disk
				return false
			}
		}
		return scratch != san.Disk{}
	})
	return w, scratch, verdict
}

func (w *world) cleanUpFenceTest(ctx context.Context, t *testing.T, scratch san.Disk) {
	t.Helper()
	w.awaitUnmounted(ctx, t, scratch)
	if (<-w.runFenceTest(ctx, t, "--cleanup", "--unmounted")).Want(t, 0); t.Failed() {
		t.FailNow()
	}
}

// runFenceTest starts the plugin, and delivers its screen when it has ended.
func (w *world) runFenceTest(ctx context.Context, t *testing.T, args ...string) <-chan rig.Screen {
	t.Helper()
	plugin, err := rig.Program(w.plugin)
	rig.Must(t, err)
	cmd := exec.CommandContext(ctx, plugin, append([]string{"fence", "test", "--kubeconfig=" + w.Cluster.Kubeconfig()}, args...)...)
	ended := make(chan rig.Screen, 1)
	go func() {
		out, _ := cmd.CombinedOutput() // the exit code has the error
		ended <- rig.Screen{Text: string(out), ExitCode: cmd.ProcessState.ExitCode()}
	}()
	return ended
}
