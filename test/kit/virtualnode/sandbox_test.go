//go:build integration

package virtualnode

import (
	"os"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func isReadyToStartContainers(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool {
		return c.Type == v1.PodReadyToStartContainers && c.Status == v1.ConditionTrue
	})
}

func TestPodHasNoSandboxAfterARebootUntilItsVolumesMount(t *testing.T) {
	storage := t.TempDir()
	pod := scriptPod("p", "exec sleep 1000")
	pod.Spec.Volumes = []v1.Volume{{Name: "v", VolumeSource: v1.VolumeSource{
		HostPath: &v1.HostPathVolumeSource{Path: storage, Type: new(v1.HostPathDirectory)},
	}}}

	cfg := fakeConfig(t)
	cfg.KeepContainers = true
	r := startAgent(t, cfg)
	r.awaitWatches()
	r.createPod(pod)
	eventually(t, "the pod has a sandbox", func() bool { return isReadyToStartContainers(r.pod("p")) })

	pid := r.pid("p")
	r.stop()
	kill(t, pid)
	eventually(t, "the container has ended", func() bool { return !alive(pid) })
	if err := os.Remove(storage); err != nil {
		t.Fatal(err)
	}

	cfg.KeepContainers = false
	cfg.BootID = "second"
	r = startAgent(t, cfg)
	eventually(t, "the pod has no sandbox", func() bool { return !isReadyToStartContainers(r.pod("p")) })

	if err := os.Mkdir(storage, 0o700); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the pod has a sandbox again", func() bool { return isReadyToStartContainers(r.pod("p")) })
}

func TestPodKeepsItsSandboxWhileItsContainerCrashes(t *testing.T) {
	r := startAgent(t, fakeConfig(t))
	r.awaitWatches()
	r.createPod(scriptPod("p", "false"))

	eventually(t, "the container waits for its restart in a sandbox", func() bool {
		pod := r.pod("p")
		return isReadyToStartContainers(pod) && pod.Status.ContainerStatuses[0].State.Waiting != nil
	})
}
