package model

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

var monitoredSetups = map[string]setup{
	"detach":  {nodeMonitor: true, noPower: true, detachFence: true},
	"sidecar": {nodeMonitor: true, noPower: true, sidecar: true, idle: true, storageFence: classfence.Detach},
}

func TestPodLeavesALostPathThatOnlyTheNodeMonitorReports(t *testing.T) {
	for name, s := range monitoredSetups {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.spreadRenewals()
				w.each(breakMount, "n1")

				w.await("the pod runs again", oneMove, w.allRun)
			})
		})
	}
}

// fenceAndReconnect cuts n1 off until its pod runs elsewhere.
func (w *world) fenceAndReconnect() {
	w.t.Helper()
	w.spreadRenewals()
	w.each(isolate, "n1")
	w.await("the pod runs elsewhere", 3*time.Minute, w.allRun)
	w.each(w.reconnect, "n1")
}

func TestNodeMonitorEndsAHoldWithoutAReboot(t *testing.T) {
	for name, s := range monitoredSetups {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.fenceAndReconnect()

				w.await("no hold or fence is left", 15*time.Minute, w.isUnmarked)
			})
		})
	}
}

func TestNodeMonitorKeepsTheHoldWhileAFencedVolumeIsMounted(t *testing.T) {
	s := monitoredSetups["detach"]
	s.writesHang = true
	play(t, s, func(w *world) {
		w.fenceAndReconnect()
		w.run(15 * time.Minute)

		w.await("n1 is still held", 0, func() bool { return w.isHeld("n1") })
	})
}

func TestSuccessorWhoseNewMountWorksStaysOnTheSameNode(t *testing.T) {
	play(t, monitoredSetups["detach"], func(w *world) {
		w.do(func() { traits["a toleration of the hold"](w, w.machine("n1")) })
		w.spreadRenewals()
		w.each(breakMount, "n1")
		w.await("the pod runs again", oneMove, w.allRun)

		w.run(5 * time.Minute)

		if w.hasCauseToPage() {
			w.t.Errorf("the pager fires with %v", w.pager.current)
		}
		w.await("no working pod was evicted", 0, func() bool { return len(w.stoppedPods) == 0 })
	})
}
