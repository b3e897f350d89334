package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// In a small cluster, few pods show whether the storage works, or whether a mount has ended.

func threeEmptyNodes(fence string) setup {
	s := withEachFence[fence]
	s.nodes = 3
	s.nodeMonitor = true
	s.prepare = func(w *world) { w.keepWorkloads() }
	return s
}

func TestNewLeaderFencesNoMountThatIsStillAtWork(t *testing.T) {
	for name, work := range map[string]slowMount{"fsck": {stage: time.Hour}, "fsGroup": {ownership: time.Hour}} {
		t.Run(name, func(t *testing.T) {
			play(t, threeEmptyNodes("detach"), func(w *world) {
				w.do(func() {
					w.slowMounts["db-new"] = work
					w.addWorkload("db-new", "n1", blockDriver)
				})
				w.run(90 * time.Second)

				w.each(w.drain, "n1")
				w.do(func() { w.kill(15 * time.Second) })
				w.run(14 * time.Minute)
				w.wantNoStorageFence()
			})
		})
	}
}

func TestFailedMountKeepsNoVolumeOnANodeThatStaysNotReady(t *testing.T) {
	play(t, threeEmptyNodes("detach"), func(w *world) {
		w.do(func() {
			w.failMountsOf(loginFails, "n1")
			w.addWorkload("db-new", "n1", blockDriver)
		})
		w.run(2 * time.Minute)

		w.do(func() {
			w.machine("n1").mute = true
			w.setReady("n1", v1.ConditionFalse)
			w.editPod("db-new", terminate)
		})
		w.await("the pod runs elsewhere", 5*time.Minute, w.allAreReady)
	})
}

func TestShortOutageOfStorageOnOneNodeCostsNoJobAndNoVolume(t *testing.T) {
	play(t, threeEmptyNodes("detach"), func(w *world) {
		w.do(func() {
			w.addEphemeralUser("db-scratch", "n1")
			w.addJob("db-job", "n1", time.Hour)
		})
		w.run(time.Minute)

		w.do(func() { w.setStorage(storageFails) })
		w.run(4 * time.Minute)
		w.do(func() { w.setStorage(storageWorks) })
		w.run(3 * time.Minute)
		w.wantNothingStopped()
	})
}

func TestMountTimeoutMovesAPodWhosePeerWaitsForIt(t *testing.T) {
	play(t, threeEmptyNodes("detach"), func(w *world) {
		w.do(func() {
			w.setMountTimeout("1m")
			w.failMountsOf(loginFails, "n1")
			w.addPeers("db-new", "n1", "n2")
		})
		w.await("both are Ready", 3*time.Minute, w.allAreReady)
	})
}

func TestFailureFromBeforeARebootInterruptsNoFsck(t *testing.T) {
	for _, rebootAfter := range []time.Duration{25 * time.Second, 45 * time.Second, time.Minute} {
		t.Run(rebootAfter.String(), func(t *testing.T) {
			s := setup{detachFence: true, noPower: true, nodeMonitor: true, flags: []string{"--override-pdb"}}
			play(t, s, func(w *world) {
				w.do(func() { w.addBudget("db-1") })
				w.run(time.Minute)
				w.each(breakMount, "n1")
				w.run(rebootAfter)

				w.do(func() { w.slowMounts["db-1"] = slowMount{stage: 5 * time.Minute} })
				w.each(w.reboot, "n1")
				w.await("the pod runs", 8*time.Minute, w.allRun)
				w.wantNoStorageFence()
			})
		})
	}
}

func TestFailureFromBeforeARebootEvictsNoPodFromItsNewMount(t *testing.T) {
	for _, mountTakes := range []time.Duration{33 * time.Second, 57 * time.Second, 104 * time.Second} {
		t.Run(mountTakes.String(), func(t *testing.T) {
			play(t, setup{detachFence: true, noPower: true, nodeMonitor: true}, func(w *world) {
				w.each(func(m *machine) { w.annotate(m.name, volume.AnnotationPaused, "true"); breakMount(m) }, "n1")
				w.run(2 * time.Minute)

				w.do(func() { w.slowMounts["db-1"] = slowMount{stage: mountTakes} })
				w.each(w.reboot, "n1")

				// The kubelet reports its new boot before it starts the node monitor.
				w.do(func() { w.nodeMonitor = false })
				w.run(30 * time.Second)
				w.do(func() {
					w.nodeMonitor = true
					w.annotate("n1", volume.AnnotationPaused, "")
				})

				w.run(3 * time.Minute)
				w.wantNothingStopped()
			})
		})
	}
}

func TestLongUpgradeOfANodePluginFencesNothingAndPages(t *testing.T) {
	play(t, withEachFence["detach"], func(w *world) {
		w.each(w.removePlugins, "n1")
		w.do(func() { w.terminatePodOf("db-1") })
		w.awaitPage(5 * time.Minute)
		w.run(10 * time.Minute)

		w.each(w.registerPlugins, "n1")
		w.await("all pods run, and no node is held", 3*time.Minute, w.isUnmarked)
	})
}
