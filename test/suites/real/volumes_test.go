//go:build integration && real

package real

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// The node monitor runs in the driver's DaemonSet, and both nodes stay Ready.
func TestFailingVolumes(t *testing.T) {
	c := startCluster(t, rig.Config{Values: []string{"nodeMonitor.writeProbe=true"}})
	c.run("nodes and pods have no route out", noRouteOut)
	c.run("a container that mounts /dev starts, and finds later loop devices", containerMountsDev)
	c.run("the kubelet keeps volumes where the monitor looks", kubeletDirectories)
	c.run("evicted pods are unmounted before their volumes are detached", unmountOrder)
	c.run("pods that return to the broken path are moved by their events", returnToBrokenPath)
	c.run("a Pending pod and a pod with a hostPath are evicted", evictionNeedsNoFence)
	c.run("the write probe writes to a volume that is only published read-only", publishedReadOnly)
	c.run("a pod leaves a stale mount of a driver without attachments", staleExport)
}

// The virtual nodes imitate these paths.
func kubeletDirectories(c cluster) {
	all := c.startWorkloads("paths", ext4, rawBlock)
	const plugins = "/var/lib/kubelet/plugins/kubernetes.io/csi/"
	filesystem, raw := all[0], all[1]
	staging := fmt.Sprintf("%s%s/%x", plugins, rig.Driver, sha256.Sum256([]byte(filesystem.handle())))
	for _, tc := range []struct {
		w           *workload
		data, mount string
	}{
		{filesystem, staging, staging + "/globalmount"},
		{filesystem, filesystem.podDirectory(), filesystem.podDirectory() + "/mount"},
		{raw, plugins + "volumeDevices/" + raw.pv.Name + "/data", fmt.Sprintf("%svolumeDevices/publish/%s/%s", plugins, raw.pv.Name, raw.pod.UID)},
	} {
		data := c.shell(home, "cat "+tc.data+"/vol_data.json")
		for _, want := range []string{`"driverName":"` + rig.Driver + `"`, `"volumeHandle":"` + tc.w.handle() + `"`} {
			if !strings.Contains(data, want) {
				c.t.Errorf("%s/vol_data.json lacks %s: %s", tc.data, want, data)
			}
		}
		if c.mountOptions(tc.mount) == nil {
			c.t.Errorf("nothing is mounted at %s", tc.mount)
		}
	}
}

func (w *workload) podDirectory() string {
	return fmt.Sprintf("/var/lib/kubelet/pods/%s/volumes/kubernetes.io~csi/%s", w.pod.UID, w.pv.Name)
}

// mountOptions returns the options of home's mount at path, or nil.
func (c cluster) mountOptions(path string) []string {
	c.t.Helper()
	for line := range strings.Lines(c.shell(home, "cat /proc/self/mountinfo")) {
		if fields := strings.Fields(line); fields[4] == path {
			return strings.Split(fields[5], ",")
		}
	}
	return nil
}

func unmountOrder(c cluster) {
	all := c.startWorkloads("lost", ext4, rawBlock, subPath, initContainers)
	for _, w := range all {
		w.failPath()
	}
	want := []string{
		state.OpPathFail + "@" + home, state.OpNodeUnpublish + "@" + home, state.OpUnstage + "@" + home, state.OpUnpublish + "@" + home,
		state.OpPublish + "@" + spare, state.OpStage + "@" + spare, state.OpNodePublish + "@" + spare,
	}
	for _, w := range all {
		w.awaitMoved(w.pod)
		w.awaitEvent(w.pod.Name, "FailoverEvicted", "")
		if got := w.effects(); !slices.Equal(got[slices.Index(got, want[0]):], want) {
			c.t.Errorf("the driver did this with %s: %v, want it to end with %v", w.name, got, want)
		}
		if left := w.leftovers(); left != "" {
			c.t.Errorf("%s has left on %s:\n%s", w.name, home, left)
		}
	}
}

// The monitor sees no volume that fails to mount, so only the kubelet's events show the failure.
func returnToBrokenPath(c cluster) {
	all := c.startWorkloads("return", ext4, rawBlock)
	for _, w := range all {
		w.failPath()
	}
	var writers []*v1.Pod
	for _, w := range all {
		w.awaitMoved(w.pod)
		w.await("the failed node is recorded", func() bool { return c.PV(w.pv.Name).Annotations[health.AnnotationFailedNodes] == home })
		writers = append(writers, w.pod)
	}
	c.awaitRelease()
	for _, w := range all {
		w.deletePod()
	}
	for _, w := range all {
		w.awaitPodOn(home)
	}
	for i, reason := range []string{"FailedMount", "FailedMapVolume"} {
		w := all[i]
		w.awaitEvent(w.pod.Name, reason, w.pv.Name)
		w.awaitEvent(w.name, health.EventAbnormal, "(MountFails)")
		w.awaitMoved(writers[i])
	}
}

// The volume of the Pending pod is mounted, so the monitor checks it.
func evictionNeedsNoFence(c cluster) {
	all := c.startWorkloads("evicted", pending, hostPath)
	for _, w := range all {
		w.failPath()
	}
	for _, w := range all {
		w.awaitEvent(w.pod.Name, "FailoverEvicted", "")
		w.awaitMoved(w.pod)
	}
}

// turnOffAttachments makes the driver one that needs no VolumeAttachments.
func (c cluster) turnOffAttachments() {
	c.t.Helper()
	drivers := c.Client.StorageV1().CSIDrivers()
	driver, err := drivers.Get(c.ctx, rig.Driver, metav1.GetOptions{})
	c.must(err)
	c.must(drivers.Delete(c.ctx, rig.Driver, metav1.DeleteOptions{})) // attachRequired is immutable
	driver.ObjectMeta, driver.Spec.AttachRequired = metav1.ObjectMeta{Name: rig.Driver}, new(false)
	_, err = drivers.Create(c.ctx, driver, metav1.CreateOptions{})
	c.must(err)
}

// The server exports the volume anew, which the existing mount does not survive. This scenario must be the
// cluster's last, because it changes the CSIDriver.
func staleExport(c cluster) {
	c.turnOffAttachments()

	w := c.startWorkloads("stale", usage{name: "export", export: true})[0]
	if va := c.Attachment(w.pv.Name, home); va != nil {
		c.t.Fatalf("the volume has the VolumeAttachment %s", va.Name)
	}
	c.must(c.Export(c.ctx, w.handle()))
	w.awaitEvent(w.pod.Name, "FailoverEvicted", "")
	w.awaitMoved(w.pod)
	// removeWorkloads has no detach to wait for.
	c.must(c.Client.AppsV1().StatefulSets(rig.Namespace).Delete(c.ctx, w.name, metav1.DeleteOptions{}))
	c.await("the volume is unmounted", func() bool { return slices.Contains(w.effects(), state.OpUnstage+"@"+spare) })
}

// The driver makes the pod's mount read-only after binding it, and that change does not leave the driver's
// container. So the monitor takes the volume for writable. It must neither report it nor leave a file.
func publishedReadOnly(c cluster) {
	w := c.provision("readonly", usage{name: "ext4", fsType: "ext4", change: func(pod *v1.PodSpec) {
		pod.Volumes[0].PersistentVolumeClaim.ReadOnly = true
	}})
	w.create()
	w.awaitPodOn(home)
	w.awaitLog("Read-only file system")
	if options := c.mountOptions(w.podDirectory() + "/mount"); !slices.Contains(options, "rw") {
		c.t.Errorf("the node's mount has the options %v, want rw", options)
	}
	// The kernel also writes to a new ext4, but only a sync requests a commit of the journal.
	syncs := func() string {
		return c.shell(home, "device=$(grep "+w.podDirectory()+" /proc/mounts | cut -d' ' -f1); grep -o '[0-9]* requested' /proc/fs/jbd2/${device#/dev/}-8/info")
	}
	before := syncs()
	c.awaitHeartbeats(2)
	if syncs() == before {
		c.t.Error("the monitor does not write")
	}
	if files := c.shell(home, "ls -A "+w.podDirectory()+"/mount"); files != "lost+found" {
		c.t.Errorf("the volume has the files %q", files)
	}
	if events := c.Events(w.name, health.EventAbnormal); len(events) > 0 {
		c.t.Errorf("the volume was reported: %s", events[0].Message)
	}
	w.wantUntouched()
}
