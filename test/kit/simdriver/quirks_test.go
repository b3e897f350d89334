//go:build integration

package simdriver

import (
	"bufio"
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/csiaddons"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

func (r *rig) volumeWith(name, parameter, value string) string {
	r.t.Helper()
	response, err := r.CreateVolume(r.t.Context(), &csi.CreateVolumeRequest{
		Name: name, VolumeCapabilities: []*csi.VolumeCapability{oneNode()}, Parameters: map[string]string{parameter: value},
	})
	r.must(err)
	return response.GetVolume().GetVolumeId()
}

// appender opens a file on a mount. Each call of write appends an x.
func (r *rig) appender(mount string) (write func() error) {
	r.t.Helper()
	file, err := os.OpenFile(filepath.Join(mount, "file"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	r.must(err)
	r.t.Cleanup(func() { file.Close() })
	return func() error { _, err := file.WriteString("x"); return err }
}

// wantStored reads the file of appender from the storage. A missing file counts as empty.
func (r *rig) wantStored(volume, want string) {
	r.t.Helper()
	if got, err := os.ReadFile(filepath.Join(r.data(volume), "file")); string(got) != want {
		r.t.Errorf("volume %s has %q (%v), want %q", volume, got, err, want)
	}
}

func (r *rig) wantRefused(err error) {
	r.t.Helper()
	if !errors.Is(err, syscall.EIO) {
		r.t.Errorf("the write returned %v, want EIO", err)
	}
}

func TestFenceOfOneAddressSparesTheMountAtTheOther(t *testing.T) {
	r := newRig(t, func(cfg *Config) { cfg.NetworkFence = true })
	node := r.node("node-a", "--node-ip=10.0.0.1", "--node-ip=10.1.0.1")
	first := r.appender(r.use(node, r.volumeWith("first", "context/clusterID", "a")))
	second := r.appender(r.use(node, r.volumeWith("second", "context/clusterID", "a")))

	r.network(csiaddons.FenceMethod, "a", "10.1.0.1/32")
	r.must(first())
	r.wantRefused(second())
	r.network(csiaddons.FenceMethod, "a", "10.0.0.1/32")
	r.wantRefused(first())
}

func TestFencedMountWritesIntoTheNextVolumeOfItsNode(t *testing.T) {
	r := newRig(t)
	a, b := r.node("node-a"), r.node("node-b")
	fenced, next := r.volumeWith("fenced", state.FencedMountParameter, state.ReusesLUN), r.volume("next")
	mount := r.use(a, fenced)
	write := r.appender(mount)
	r.must(r.publish(r.volume("earlier"), a.id))
	r.must(r.unpublish(fenced, a.id))
	r.must(r.publish(r.volume("elsewhere"), b.id))
	r.wantRefused(write())

	r.must(r.publish(next, a.id))
	r.must(errors.Join(write(), r.appender(mount)()))
	r.must(r.unpublish(next, a.id))
	r.wantRefused(write())
	r.wantStored(next, "xx")
	r.wantStored(fenced, "")
}

func TestWriteAndUnstageHangUntilTheVolumeReturns(t *testing.T) {
	r := newRig(t, func(cfg *Config) { cfg.Lax = true })
	node, volume := r.node("node-a"), r.volumeWith("data", state.FencedMountParameter, state.Hangs)
	write := r.appender(r.use(node, volume))
	r.must(r.unpublish(volume, node.id))
	written := make(chan error, 1)
	go func() { written <- write() }()

	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := node.NodeUnstageVolume(ctx, &csi.NodeUnstageVolumeRequest{VolumeId: volume, StagingTargetPath: r.staging(volume, node.id)})
	wantCode(t, err, "DeadlineExceeded")
	r.wantStored(volume, "")

	r.must(r.publish(volume, node.id))
	r.must(<-written)
	r.wantStored(volume, "x")
	r.must(errors.Join(r.nodeUnpublish(node, volume), r.unstage(node, volume)))
}

func TestUnpublishFencesTheDiskOfAClassButNotItsShare(t *testing.T) {
	r := newRig(t)
	node := r.node("node-a")
	disk, share := r.volumeWith("disk", state.ReadWriteManyParameter, state.Share), r.volumeWith("share", state.ReadWriteManyParameter, state.Share)
	_, err := r.ControllerPublishVolume(t.Context(), &csi.ControllerPublishVolumeRequest{
		VolumeId: share, NodeId: node.id, VolumeCapability: mountOf(csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER),
	})
	r.must(errors.Join(err, r.stage(node, share)))
	writeDisk, writeShare := r.appender(r.use(node, disk)), r.appender(r.staging(share, node.id))

	r.must(errors.Join(r.unpublish(disk, node.id), r.unpublish(share, node.id)))
	r.wantRefused(writeDisk())
	r.must(writeShare())
	r.wantStored(share, "x")
}

func TestQuirkWithoutEffectIsRefused(t *testing.T) {
	r := newRig(t)
	for _, parameters := range []map[string]string{
		{state.FencedMountParameter: "hang"},
		{state.FencedMountParameter: state.Hangs, state.StorageParameter: state.StorageBlock},
	} {
		_, err := r.CreateVolume(t.Context(), &csi.CreateVolumeRequest{Name: "data", VolumeCapabilities: []*csi.VolumeCapability{oneNode()}, Parameters: parameters})
		wantCode(t, err, "InvalidArgument")
	}
}

func TestCallsFailWithoutAQuorum(t *testing.T) {
	r := newRig(t, func(cfg *Config) { cfg.Quorum = 2 })
	startDaemon := func(node string) (kill func()) {
		cmd := command(t, "daemon", "--state-dir", filepath.Join(r.dir, "state"), "--node-id", node)
		out, err := cmd.StdoutPipe()
		r.must(errors.Join(err, cmd.Start()))
		kill = func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
		t.Cleanup(kill)
		_, err = bufio.NewReader(out).ReadString('\n')
		r.must(err)
		return kill
	}
	_, err := r.ControllerGetCapabilities(t.Context(), &csi.ControllerGetCapabilitiesRequest{})
	r.must(err)
	startDaemon("node-a")
	kill := startDaemon("node-b")
	volume := r.volume("data")

	kill()
	wantCode(t, r.unpublish(volume, "node-b"), "Unavailable")
	startDaemon("node-c")
	r.must(r.unpublish(volume, "node-b"))
}
