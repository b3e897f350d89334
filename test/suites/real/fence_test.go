//go:build integration && real

package real

import (
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// With --fence=detach, a node comes back that still has the old pods and their mounts. Each move ends
// only because the fenced volume leaves status.volumesInUse.
func TestFencedNodeReturns(t *testing.T) {
	c := startCluster(t, rig.Config{Images: []string{postgres.Image}, ClusterArgs: []string{rig.NoAttachmentChecks}})
	c.run("a frozen node that thaws writes nothing and is released once it is clean", thawAfterTheFence)
	c.run("a mount that outlives the kubelet's cleanup keeps the hold", mountOutlivesThePod)
	c.run("a volume leaves a Ready node whose kubelet keeps it in use", kubeletCannotUnstage)
	c.run("each pod of a dead node leaves as soon as it may", mixedNodeDies)
}

// A kubelet does not unstage a volume that has a further mount in its own namespace, and reports it as in use
// with each status.
func kubeletCannotUnstage(c cluster) {
	w := c.startWorkloads("kept", ext4)[0]
	attachment := c.Attachment(w.pv.Name, home).Name
	c.shell(home, "mkdir /run/kept; mount --bind "+w.podDirectory()+"/mount /run/kept")
	w.failPath()
	w.awaitMoved(w.pod)
	w.awaitEvent(attachment, "ForceDetached", "the driver has acknowledged")
	c.wantStillHeld()
	c.shell(home, "umount /run/kept")
	w.healPath()
}

// The node also has another driver's volume, and a Terminating pod whose hostPath keeps it until the machine is
// known to be off.
func mixedNodeDies(c cluster) {
	all := c.startWorkloads("mixed", hostPath, ext4, pending)
	kept, attachments := all[0], c.Client.StorageV1().VolumeAttachments()
	foreign := rig.VolumeAttachment("foreign", "foreign", home)
	foreign.Spec.Attacher = rig.SecondDriver
	_, err := attachments.Create(c.ctx, foreign, metav1.CreateOptions{})
	c.must(err)
	defer func() { c.must(attachments.Delete(c.ctx, foreign.Name, metav1.DeleteOptions{})) }()

	c.must(c.Machine(home).PowerOff(c.ctx))
	kept.deletePod()
	for _, w := range all[1:] {
		w.awaitMoved(w.pod)
	}
	kept.awaitEvent(kept.pod.Name, "FailoverRefused", "hostPath /var/log")
	want := []v1.UniqueVolumeName{volume.UniqueName(rig.Driver, volume.Handle(kept.handle()))}
	if inUse := c.Node(home).Status.VolumesInUse; !slices.Equal(inUse, want) || c.AttachmentNamed(foreign.Name) == nil {
		c.t.Errorf("%s has the volumes %v in use, want %v and the other driver's VolumeAttachment", home, inUse, want)
	}
	c.must(c.DeclareShutDown(c.ctx, home))
	kept.awaitMoved(kept.pod)
	c.must(c.Taint(c.ctx, home, cloudapi.TaintNodeShutdown, false))
	c.must(c.Machine(home).Boot(c.ctx))
}

func thawAfterTheFence(c cluster) {
	all := c.startWorkloads("frozen", rawBlock, subPath)
	db := c.startPostgres("frozen-db")
	boot := c.Node(home).Status.NodeInfo.BootID
	f := c.failOver(db, postgres.Freeze)
	for _, w := range all {
		w.awaitMoved(w.pod)
		if w.leftovers() == "" {
			c.t.Errorf("%s is not mounted on the frozen node", w.name)
		}
	}
	c.must(db.Repair(c.ctx, f))
	c.awaitRelease()
	if c.Node(home).Status.NodeInfo.BootID != boot {
		c.t.Errorf("%s has rebooted", home)
	}
	for _, w := range all {
		if left := w.leftovers(); left != "" {
			c.t.Errorf("%s was released with this of %s:\n%s", home, w.name, left)
		}
	}
	c.verify(db)
}

// The kubelet dies, and the next one removes the mounts of the force-deleted pod. Another process still has
// the filesystem.
func mountOutlivesThePod(c cluster) {
	w := c.startWorkloads("pinned", ext4)[0]
	// A kubelet does not unstage a volume that has a further mount in its own namespace.
	pid := c.shell(home, "mkdir /run/pinned; unshare -m sh -ec 'mount --bind "+w.podDirectory()+"/mount /run/pinned; sleep inf >&- 2>&- & echo $!'")
	c.must(c.Machine(home).KillKubelet(c.ctx))
	w.awaitMoved(w.pod)
	c.must(c.Machine(home).StartKubelet(c.ctx))
	c.await("the kubelet has unstaged the volume", func() bool { return slices.Contains(w.effects(), state.OpUnstage+"@"+home) })
	c.awaitReport("the mount that is left", func(report volume.NodeReport) bool {
		return slices.ContainsFunc(report.NotClean, func(v volume.NotCleanVolume) bool { return strings.Contains(v.Message, "/run/pinned") })
	})
	c.wantStillHeld()
	c.shell(home, "kill "+pid)
	c.awaitRelease()
}

func (c cluster) awaitReport(what string, match func(volume.NodeReport) bool) {
	c.t.Helper()
	c.await("the monitor reports "+what, func() bool {
		return slices.ContainsFunc(c.Observer.Changes(), func(change rig.Change) bool {
			node, ok := change.New.(*storagev1.CSINode)
			if !ok || node.Name != home {
				return false
			}
			report, err := volume.ParseNodeReport(node.Annotations[volume.NodeReportKey(rig.Driver)])
			return err == nil && match(report)
		})
	})
}

// Unpublishing revokes nothing here, and no monitor can report the node clean.
func TestNetworkFenceHoldsUntilAReboot(t *testing.T) {
	c := startCluster(t, rig.Config{
		DriverArgs: []string{"--network-fence"},
		Values:     []string{"failover.fence=network", "failover.fenceAddresses={InternalIP}", "nodeMonitor.enabled=false"},
	})
	w := c.startWorkloads("cut-off", ext4)[0]
	old := *w
	c.must(c.Machine(home).Partition(c.ctx))
	old.awaitWrite()
	w.awaitMoved(old.pod)
	old.wantWritesRefused()

	c.must(c.Machine(home).Reconnect(c.ctx))
	c.await("the kubelet has unstaged the volume", func() bool { return slices.Contains(w.effects(), state.OpUnstage+"@"+home) })
	c.wantStillHeld()
	if slices.ContainsFunc(c.ledger(), func(e state.Entry) bool { return e.Op == state.OpNetworkUnfence }) {
		t.Error("the fence was lifted before the reboot")
	}
	c.must(c.Machine(home).Reboot(c.ctx))
	c.awaitRelease()
	w.deletePod()
	w.awaitPodOn(home)
	w.awaitWrite()
}

// With --node-failure=lease the pod moves although Kubernetes, which waits for an hour here, has the node as Ready.
func TestNodeFailsByItsLease(t *testing.T) {
	c := startCluster(t, rig.Config{
		Values:      []string{"failover.nodeFailure=lease"},
		ClusterArgs: []string{"kube-controller-manager=--node-monitor-grace-period=1h", rig.NoAttachmentChecks},
	})
	w := c.startWorkloads("lease", ext4)[0]
	// A kubelet's usual heartbeats are no failure.
	c.awaitHeartbeats(2)
	w.wantUntouched()
	c.must(c.Machine(home).PowerOff(c.ctx))
	w.awaitMoved(w.pod)
	if !nodestate.Reported(c.Node(home)).Ready() || !c.held() {
		t.Errorf("%s must be Ready and held: %+v", home, c.Node(home))
	}
	c.must(c.Machine(home).Boot(c.ctx))
	c.awaitRelease()
}
