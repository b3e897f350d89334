//go:build integration

package resize

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// The timeouts and the resizer's backoff outlast the test. So it fails if an expansion waits for a retry, or a fence
// for a call that hangs.
func TestOrderOfCalls(t *testing.T) {
	w := startWorld(t, rig.Config{
		Nodes: 2,
		Values: []string{
			"failover.mode=enforce", "failover.fence=detach", "failover.maxFailingNodes=100%",
			"failover.evictDeadline=2s", "failover.evictGraceMax=1s", "health.confirmAfter=1s", "health.interval=1s",
		},
		SidecarArgs: []string{"--suspect-for=2s", "--resizer-retry-interval-start=1h", "--resizer-retry-interval-max=1h"},
		NodeArgs:    []string{"--volume-health-interval=500ms", "--lease-renew-interval=1s"},
	})
	w.startSnapshotController()
	// The second kind of driver reveals only by FAILED_PRECONDITION that it expands offline.
	for _, expansion := range []string{"offline", "hidden-offline"} {
		w.run("expansion between two pods, "+expansion, func(w *world) { expansionBetweenTwoPods(w, expansion) })
	}
	// This one leaves node-1 held.
	w.run("a fence passes a snapshot and delays an expansion", fencePassesSnapshotAndDelaysExpansion)
}

// useDriver restarts the driver with the kind of expansion, and then ha-sidecar.
func (w *world) useDriver(expansion string) {
	w.t.Helper()
	w.must(w.StopSidecars(), w.RestartDriver(w.ctx, "--expansion="+expansion), w.StartSidecars(w.ctx, 1))
}

// startDatabase runs a writer on node-1, and returns its pod and the ID of its volume.
func (w *world) startDatabase(name string) (pod *v1.Pod, volume string) {
	w.t.Helper()
	volume = w.provision(name, nil)
	template, err := rig.WriterPod(name, "node-1")
	w.must(err, w.Cordon(w.ctx, "node-1", false), w.Cordon(w.ctx, "node-2", true))
	pod, err = w.RunStatefulSet(w.ctx, name, template)
	w.must(err, w.Cordon(w.ctx, "node-2", false))
	return pod, volume
}

// awaitMoved waits until the pod's successor runs and the claim has grown, and checks the order of the effects.
func (w *world) awaitMoved(claim, volume string, old *v1.Pod, want ...string) {
	w.t.Helper()
	_, err := w.AwaitRunning(w.ctx, old.Name, string(old.UID))
	w.must(err, w.AwaitResized(w.ctx, claim))
	ledger, err := w.Driver.Ledger(w.ctx)
	w.must(err)
	var got []string
	for _, e := range ledger {
		if e.Volume == volume && slices.Contains([]string{state.OpPublish, state.OpUnpublish, state.OpExpand}, e.Op) {
			got = append(got, strings.TrimSpace(e.Op+" "+e.Node))
		}
	}
	if want = append([]string{state.OpPublish + " node-1", state.OpUnpublish + " node-1"}, want...); !slices.Equal(got, want) {
		w.t.Errorf("the effects are %q, want %q", got, want)
	}
}

// The StatefulSet replaces its pod at once, so the volume is unpublished only as long as the publish waits.
func expansionBetweenTwoPods(w *world, expansion string) {
	w.useDriver(expansion)
	pod, volume := w.startDatabase(expansion)
	w.must(w.RequestSize(w.ctx, expansion, grownSize))
	w.awaitEvent(expansion, "VolumeResizeFailed", "only offline")
	// The delay gives a publish that does not wait the time to overtake.
	w.inject(simctl.Fault{Method: "ControllerExpandVolume", Delay: simctl.Duration(2 * time.Second)})
	w.must(w.Cordon(w.ctx, "node-1", true), w.Client.CoreV1().Pods(pod.Namespace).Delete(w.ctx, pod.Name, metav1.DeleteOptions{}))
	w.awaitMoved(expansion, volume, pod, state.OpExpand, state.OpPublish+" node-2")
	calls, detaches := w.calls("ControllerExpandVolume", volume), w.calls("ControllerUnpublishVolume", volume)
	if len(calls) != 2 {
		w.t.Fatalf("want one refusal and one success: %+v", calls)
	}
	w.t.Logf("from the detach to the expansion: %v", calls[1].Begun.Sub(detaches[0].Begun))
}

func fencePassesSnapshotAndDelaysExpansion(w *world) {
	const name = "fenced"
	w.useDriver("online")
	pod, volume := w.startDatabase(name)
	snapshot := w.inject(simctl.Fault{Method: "CreateSnapshot", Hang: true})
	w.must(w.RequestSnapshot(w.ctx, rig.SingleSnapshot, name, class, name))
	w.awaitHit(snapshot)

	fence := w.inject(simctl.Fault{Method: "ControllerUnpublishVolume", Volume: volume, Hang: true})
	w.must(w.Nodes[0].Agent.Inject(w.ctx, nodectl.HangKill), w.Driver.FailPath(w.ctx, volume, "node-1"))
	rig.Cleanup(w.t, testTimeout, func(ctx context.Context) { rig.Check(w.t, w.Nodes[0].Agent.Release(ctx)) })
	w.awaitHit(fence)
	w.must(w.RequestSize(w.ctx, name, grownSize))
	w.awaitEvent(name, "Resizing", "moved off")

	// While the fence is not acknowledged, a snapshot may be the only way to the data.
	w.must(w.Driver.Clear(w.ctx, snapshot))
	w.must(w.RequestSnapshot(w.ctx, rig.SingleSnapshot, "rescue", class, name))
	w.must(w.AwaitSnapshot(w.ctx, rig.SingleSnapshot, "rescue"))
	w.must(w.Driver.Clear(w.ctx, fence))
	w.awaitMoved(name, volume, pod, state.OpPublish+" node-2", state.OpExpand)

	w.must(w.AwaitSnapshot(w.ctx, rig.SingleSnapshot, name))
	w.deleteSnapshots(rig.SingleSnapshot, name, "rescue")
}
