//go:build integration && real

package real

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// stageTakes covers the kubelet's timeout of 2 minutes, an eviction up to 3 minutes later, the release timeout of
// 6 minutes, and the fence that would follow.
const stageTakes = 15 * time.Minute

// The first NodeStageVolume goes on after the kubelet has given it up, as a check of a large filesystem does. A fence
// would take the disk away from it, and a successor would write beside it.
func TestMountsWaitForAStageThatOutlastsTheReleaseTimeout(t *testing.T) {
	c := startTwinCluster(t, stageTakes)
	began := time.Now()
	c.startWorkingPod(twinClass, leaderNode)

	var all []*workload
	for _, tw := range allTwins {
		all = append(all, c.startSlowStage(tw, codes.Aborted), c.startSlowStage(tw, codes.Internal))
	}
	for _, w := range all {
		c.await("the stage of "+w.name+" has begun", func() bool { return len(w.nodeCalls("NodeStageVolume")) > 0 })
	}

	rig.Pause(c.ctx, stageTakes)
	c.wantSamePods(all)
	c.awaitListedAsDown(all)
	for _, w := range all {
		w.awaitEvent(w.pod.Name, "FailedMount", "code = DeadlineExceeded")
		if calls := w.nodeCalls("NodeStageVolume"); len(calls) < 2 || calls[0].Code != "" {
			t.Errorf("the first stage of %s must still run, and the kubelet must have retried: %+v", w.name, calls)
		}
	}
	c.must(c.nodePlugin(home).Clear(c.ctx))
	c.must(c.nodePlugin(spare).Clear(c.ctx))

	c.awaitSamePodsReady(all)
	for _, w := range all {
		w.awaitWrite()
		w.wantVolumeStayed()
		if calls := w.nodeCalls("NodeUnstageVolume"); len(calls) > 0 {
			t.Errorf("the kubelet tried to unstage the volume of %s at %s", w.name, calls[0].Begun.Format(time.TimeOnly))
		}
	}
	c.wantNothingFenced(began)
}

// startSlowStage starts a workload whose first stage runs until the plugin's faults are cleared. Until then, the plugin
// answers each retry with a code.
func (c cluster) startSlowStage(tw twin, retries codes.Code) *workload {
	c.t.Helper()
	template := tw.template(strings.ToLower(retries.String()))
	handle := c.newVolume(template.Name, twinClass)

	faults := []simctl.Fault{
		{Method: "NodeStageVolume", Volume: handle, Times: 1, Hang: true, Detach: true},
		{Method: "NodeStageVolume", Volume: handle, Code: retries, Message: "the device is in use"},
	}
	// A driver that answers Aborted has a lock for each volume. One without a lock finds nothing to unstage, and succeeds.
	if retries == codes.Aborted {
		faults = append(faults, simctl.Fault{Method: "NodeUnstageVolume", Volume: handle, Code: codes.Aborted})
	}
	c.injectOn(tw.node, faults...)

	return c.startSet(template, tw.node)
}

// nodeCalls returns the calls of a method about the volume that the plugin on the pod's node has received.
func (w *workload) nodeCalls(method string) (calls []simctl.Call) {
	w.t.Helper()
	plugin := w.nodePlugin(w.pod.Spec.NodeName)
	defer plugin.Close()

	all, err := plugin.Calls(w.ctx, method)
	w.must(err)
	for _, call := range all {
		if call.Volume == w.handle() {
			calls = append(calls, call)
		}
	}
	return calls
}
