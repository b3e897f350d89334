package model

import (
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// These tests check the model itself: what its Kubernetes does with slow mounts and fragile workloads, without ha-sidecar.

// countKubeletEvents returns how many events of the kubelets contain a text.
func (w *world) countKubeletEvents(text string) (n int) {
	for _, event := range fakeapi.List[v1.Event](w.api) {
		if strings.Contains(event.Message, text) {
			n++
		}
	}
	return n
}

func TestKubernetesAloneWaitsForASlowMount(t *testing.T) {
	play(t, setup{idle: true}, func(w *world) {
		w.do(func() {
			w.slowMounts["db-new"] = slowMount{stage: 5 * time.Minute}
			w.addWorkload("db-new", "n1", blockDriver)
		})

		w.run(kubeletCallTimeout)
		w.await("no error has shown", 0, func() bool { return w.countKubeletEvents("") == 0 })

		w.run(3 * time.Minute)
		w.await("each error has one event", 0, func() bool {
			return w.countKubeletEvents(callTimesOut) == 1 && w.countKubeletEvents(operationPending) == 1 && !w.allRun()
		})

		w.await("the next attempt succeeds", 125*time.Second, w.allRun)
	})
}

func TestKubernetesAloneKeepsAVolumeInUseWhileItMayBeMounted(t *testing.T) {
	for name, tc := range map[string]struct {
		work            slowMount
		inUse, podStays bool
	}{
		"the driver answers Aborted":      {work: slowMount{stage: 5 * time.Minute}, inUse: true},
		"the driver gives a final error":  {work: slowMount{stage: 5 * time.Minute, retryError: deviceIsBusy}},
		"the kubelet changes the fsGroup": {work: slowMount{ownership: 5 * time.Minute}, inUse: true, podStays: true},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{idle: true}, func(w *world) {
				w.do(func() {
					w.slowMounts["db-new"] = tc.work
					w.inNamespace("other", func() { w.addWorkload("db-new", "n1", blockDriver) })
				})
				w.run(3 * time.Minute)

				w.do(func() { w.scaleWorkload("db-new", 0) })
				w.run(time.Minute)

				w.await("the work goes on", 0, func() bool { return w.machine("n1").mayWrite("db-new") })
				w.await("volumesInUse is as expected", 0, func() bool { return kube.VolumeInUse(w.nodes["n1"], uniqueName("db-new")) == tc.inUse })
				w.await("the pod is as expected", 0, func() bool { return (w.pods["db-new"] != nil) == tc.podStays })
				w.await("the volume is detached", 80*time.Second, func() bool { return w.attachments["db-new"] == nil })
			})
		})
	}
}

func TestKubernetesAloneOutlastsAnOutageOfTheStorage(t *testing.T) {
	for _, state := range []storageState{storageStalls, storageFails} {
		t.Run(string(state), func(t *testing.T) {
			play(t, setup{idle: true}, func(w *world) {
				w.do(func() {
					w.setStorage(state)
					w.reboot(w.machine("n1"))
				})
				w.run(4 * time.Minute)
				w.await("neither an old mount nor a new one works", 0, func() bool { return !w.runsWell("db-0") && !w.runsWell("db-1") })

				w.do(func() { w.setStorage(storageWorks) })
				w.await("the same pods run", 125*time.Second, func() bool { return w.allRun() && w.successors == 0 })
			})
		})
	}
}

func TestKubernetesAloneCompletesAJobWhosePluginIsLate(t *testing.T) {
	play(t, setup{idle: true}, func(w *world) {
		w.each(w.removePlugins, "n1")
		w.do(func() { w.addJob("backup", "n1", 10*time.Second) })
		w.run(70 * time.Second)
		w.await("the mount has failed", 0, func() bool { return w.countKubeletEvents("registered CSI drivers") == 1 })

		w.each(w.registerPlugins, "n1")
		w.await("the Job is complete", 2*time.Minute, func() bool { return w.pods["backup-first"].Status.Phase == v1.PodSucceeded })
	})
}

func TestDrainDamagesFragileWorkloads(t *testing.T) {
	play(t, setup{idle: true}, func(w *world) {
		w.do(func() {
			w.addJob("backup", "n1", time.Hour)
			w.addEphemeralUser("db-scratch", "n1")
			w.addPeers("db-peers", "n1", "n1", "n1")
		})
		w.await("all pods run", time.Minute, w.allRun)

		w.each(w.drain, "n1")
		w.run(2 * time.Minute)

		w.await("the Job has failed", 0, func() bool { return slices.Equal(w.failedJobs, []string{"backup"}) })
		w.await("the ephemeral volume is a new one", 0, func() bool { return len(w.deletedVolumes) == 1 && w.runsWell("db-scratch") })
		w.await("the first peer waits for the second", 0, func() bool { return w.runsWell("db-peers-0") && w.pods["db-peers-1"] == nil })
	})
}
