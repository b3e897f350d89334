//go:build integration

package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/nodemonitor"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// monitoredWorld has failover and the node monitor switched on, and the defaults otherwise. Only the
// monitor reports health.
func monitoredWorld(t *testing.T) (context.Context, *world) {
	t.Helper()
	t.Parallel()
	w := ownWorld(t, rig.Config{
		Nodes: 2, Replicas: 1, Health: "none", FeatureGates: "CSIVolumeHealth=false",
		Values: []string{"failover.mode=enforce", "nodeMonitor.enabled=true"},
	})
	return rig.Context(t, 3*testTimeout), w
}

// The device works and the mount shows rw, but every write fails until the filesystem is mounted again.
func TestAPodLeavesADeadExt4(t *testing.T) {
	ctx, w := monitoredWorld(t)
	db := w.provision(ctx, t, "ext4")
	disk := newExt4(ctx, db)
	db.start(ctx, "node-1", disk.awaitPublish)
	path := disk.publish(ctx)
	db.awaitFirstPod(ctx)
	db.awaitWrite(ctx)

	began, first := time.Now(), db.pod.UID
	disk.shutDown()
	if m := mountAt(t, path); m.FSType != "ext4" || !strings.HasPrefix(m.Options, "rw") || !strings.HasPrefix(m.VFSOptions, "rw") {
		t.Fatalf("the pod's mount is %+v, want an ext4 that shows rw", m)
	}
	db.awaitEvent(ctx, "FailoverEvicted", "")
	// The error is that of a probe. The mount table, which shows more on newer kernels, gives none.
	db.await(ctx, "an event names the failure", func() bool {
		return w.HasEvent(db.name, "VolumeConditionAbnormal", "the filesystem was shut down: input/output error")
	})
	var evicted time.Time
	db.await(ctx, "the pod is being deleted", func() (ok bool) {
		evicted, ok = w.Observer.First(began, func(ch rig.Change) bool {
			pod, isPod := ch.New.(*v1.Pod)
			return isPod && pod.UID == first && pod.DeletionTimestamp != nil
		})
		return ok
	})
	t.Logf("%.1f s from the shutdown to the eviction", evicted.Sub(began).Seconds())

	disk.mountAgain(ctx)
	disk.publish(ctx)
	db.awaitReplaced(ctx)
	t.Logf("%.1f s from the shutdown until the next pod has written", time.Since(began).Seconds())
}

// An array's takeover is only a pause for the database.
func TestAStallOfAMinuteIsReportedAndMovesNothing(t *testing.T) {
	ctx, w := monitoredWorld(t)
	db, n := w.startDatabase(ctx, t, "stalled", "node-1"), w.NodeNamed("node-1")
	defer n.ThawDriver() // if the test fails
	rig.Must(t, n.FreezeDriver())
	minute := time.After(time.Minute)
	db.await(ctx, "an event reports the stall", func() bool {
		return w.HasEvent(db.name, "VolumeConditionAbnormal", nodemonitor.ReasonNotResponding)
	})
	<-minute
	stalled, err := db.Lines(db.name)
	rig.Must(t, err)
	rig.Must(t, n.ThawDriver())
	db.await(ctx, "an event reports the recovery", func() bool { return w.HasEvent(db.name, "VolumeConditionNormal", "") })
	db.await(ctx, "the database writes again", func() bool {
		lines, err := db.Lines(db.name)
		return err == nil && len(lines) > len(stalled)
	})
	db.awaitWrite(ctx)
	db.wantNoAction(ctx)
}

// ext4 puts a database's volume on a loop device. The simulated driver serves volumes by FUSE, so the test
// mounts the filesystem where the driver keeps the data, and binds it over the driver's mount for each pod.
type ext4 struct {
	db *database
	// dir has the image, and a file named after the UID of each pod that may start.
	dir, image, data string
}

func newExt4(ctx context.Context, db *database) *ext4 {
	store, err := state.New(state.Config{Dir: db.StateDir()})
	rig.Must(db.t, err)
	dir := db.t.TempDir()
	d := &ext4{db: db, dir: dir, image: filepath.Join(dir, "image"), data: store.DataDir(db.id())}
	d.run(ctx, "mkfs.ext4", "-q", d.image, "64M")
	d.run(ctx, "mount", "-o", "loop", d.image, d.data)
	db.t.Cleanup(func() { rig.Check(db.t, mounts.Detach(d.data)) })
	return d
}

func (d *ext4) run(ctx context.Context, name string, args ...string) string {
	d.db.t.Helper()
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		d.db.t.Fatalf("%s %v: %v: %s", name, args, err, out)
	}
	return string(out)
}

// awaitPublish keeps a pod's writer from starting until publish is called.
func (d *ext4) awaitPublish(p *v1.PodTemplateSpec) {
	p.Spec.InitContainers = []v1.Container{{
		Name: "wait", Image: "none", Env: p.Spec.Containers[0].Env,
		Command: []string{"sh", "-c", `until [ -e "$0/$POD_UID" ]; do sleep 0.1; done`, d.dir},
	}}
}

// publish gives the filesystem to the next pod, and returns the kubelet's path of the volume.
func (d *ext4) publish(ctx context.Context) (path string) {
	db := d.db
	var uid string
	db.await(ctx, "the driver has mounted the volume for the next pod", func() bool {
		pod := db.Pod(rig.Namespace, db.name+"-0")
		if pod == nil || slices.Contains(db.uids, string(pod.UID)) {
			return false
		}
		uid = string(pod.UID)
		path = filepath.Join(db.dir, pod.Spec.NodeName, "pods", uid, "volumes/kubernetes.io~csi", db.pv.Name, "mount")
		return len(pod.Status.InitContainerStatuses) > 0 && pod.Status.InitContainerStatuses[0].State.Running != nil
	})
	rig.Must(db.t, mounts.Bind(d.data, path, false))
	rig.Must(db.t, os.WriteFile(filepath.Join(d.dir, uid), nil, 0o600))
	return path
}

func (d *ext4) shutDown() {
	const request, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN
	dir, err := os.Open(d.data)
	rig.Must(d.db.t, err)
	defer dir.Close()
	rig.Must(d.db.t, unix.IoctlSetPointerInt(int(dir.Fd()), request, noLogFlush))
}

// mountAgain replays the journal. The loop device stays until the dead filesystem has no user left.
func (d *ext4) mountAgain(ctx context.Context) {
	rig.Must(d.db.t, mounts.Detach(d.data))
	d.db.await(ctx, "the dead filesystem is unmounted", func() bool { return d.run(ctx, "losetup", "--associated", d.image) == "" })
	d.run(ctx, "mount", "-o", "loop", d.image, d.data)
}

// mountAt returns the topmost mount at path.
func mountAt(t *testing.T, path string) *mountinfo.Info {
	t.Helper()
	list, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) { return m.Mountpoint != path, false })
	if err != nil || len(list) == 0 {
		t.Fatalf("nothing is mounted at %s: %v", path, err)
	}
	return list[len(list)-1]
}
