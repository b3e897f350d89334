//go:build integration && real

package real

import (
	"testing"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// With --fence=none and no node monitor. The kubelet asks the driver about health, and writes it where Kubernetes 1.38 has it.
func TestWithoutFenceOrMonitor(t *testing.T) {
	c := startCluster(t, rig.Config{
		Health: "v1.13", NodeArgs: []string{"--volume-stats-agg-period=2s"},
		NodeDriverArgs: []string{pluginControl},
		Values:         []string{"failover.fence=none", "nodeMonitor.enabled=false", "health.confirmAfter=10s"},
	})
	c.run("a pod is evicted when the kubelet reports its volume", kubeletReportsVolume)
	c.run("a pod that works stays when the kubelet reports the node's storage", kubeletReportsStorage)
	c.run("a report from before the mount does not move the pod", reportBeforeTheMount)
	c.run("a pod is evicted when its mount fails for longer than its mount timeout", mountKeepsFailing)
	c.run("a pod leaves a dead node only once that is out of service", deadNodeWithoutFence)
}

func kubeletReportsVolume(c cluster) {
	w := c.startWorkloads("volume", ext4)[0]
	w.failPath()
	w.awaitEvent(w.name, health.EventAbnormal, "inaccessible from node "+home)
	w.awaitEvent(w.pod.Name, "FailoverEvicted", "")
	w.awaitMoved(w.pod)
}

func kubeletReportsStorage(c cluster) {
	w := c.startWorkloads("storage", ext4)[0]
	c.must(c.Driver.SetStorageHealth(c.ctx, home, simctl.Condition{Kind: state.Unreachable, Reason: "ArrayUnreachable"}))
	w.awaitEvent(w.name, health.EventAbnormal, "(ArrayUnreachable)")
	w.awaitEvent(w.name, health.EventAbnormal, "may not be that of this volume")

	c.must(c.Driver.SetStorageHealth(c.ctx, home))
	w.awaitEvent(w.name, health.EventNormal, "")
	w.wantUntouched()
}

// The kubelet also asks about a volume whose mount has failed, and keeps the answer until it asks again.
func reportBeforeTheMount(c cluster) {
	w := c.provision("unmounted", ext4)
	w.failPath()
	w.create()
	w.awaitPodOn(home)
	w.awaitEvent(w.pod.Name, "FailedMount", w.pv.Name)
	c.await("the kubelet reports the volume that it cannot mount", func() bool { return podhealth.Reports(w.current(), v1.VolumeHealthInaccessible) })
	w.awaitEvent(w.name, health.EventAbnormal, "from node "+home)

	// The kubelet keeps its last answer while the driver gives none, as it does between two probes.
	driver := c.nodePlugin(home)
	_, err := driver.Inject(c.ctx, simctl.Fault{Method: "NodeGetVolumeHealth", Code: codes.Unavailable})
	c.must(err)
	w.healPath()
	_, err = c.AwaitRunning(c.ctx, w.pod.Name, "")
	c.must(err)
	c.awaitHeartbeats(2)
	w.wantUntouched()
	c.must(driver.Clear(c.ctx))
	w.awaitEvent(w.name, health.EventNormal, "")
	w.wantUntouched()
}

// The pod is in ContainerCreating on a node that has never had the volume.
func mountKeepsFailing(c cluster) {
	w := c.provision("creating", ext4)
	w.setMountTimeoutOfClass()
	c.startWorkingPod(w.pv.Spec.StorageClassName, spare)

	w.failPath()
	w.create()
	w.awaitPodOn(home)
	w.awaitEvent(w.pod.Name, "FailoverEvicted", "")
	w.awaitPodOn(spare)
	w.awaitWrite()
}

func deadNodeWithoutFence(c cluster) {
	w := c.startWorkloads("dead", ext4)[0]
	c.must(c.Machine(home).PowerOff(c.ctx))
	w.awaitEvent(w.pod.Name, "FailoverRefused", "fence")
	w.wantUntouched()
	if va := c.Attachment(w.pv.Name, home); va == nil || va.DeletionTimestamp != nil {
		c.t.Errorf("the VolumeAttachment was deleted: %v", va)
	}
	c.kubectl("taint", "node", home, v1.TaintNodeOutOfService+"=nodeshutdown:NoExecute")
	w.awaitMoved(w.pod)
	c.kubectl("taint", "node", home, v1.TaintNodeOutOfService+"-")
	c.must(c.Machine(home).Boot(c.ctx))
}
