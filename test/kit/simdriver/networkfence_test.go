//go:build integration

package simdriver

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/csiaddons"
)

// network asks to fence, or to unfence, an address from a storage cluster.
func (r *rig) network(method, cluster, cidr string) {
	r.t.Helper()
	request, err := csiaddons.FenceRequest([]string{cidr}, map[string]string{"clusterID": cluster}, nil)
	r.must(err)
	r.must(r.conn.Invoke(r.t.Context(), "/"+csiaddons.FenceService+"/"+method, request, &emptypb.Empty{}))
}

// A fenced address loses all access to the storage cluster, whereas unpublishing revokes nothing.
func TestNetworkFence(t *testing.T) {
	r := newRig(t, func(cfg *Config) { cfg.NetworkFence = true })
	node := r.node("node-a", "--node-ip=10.0.0.1")
	volumeOf := func(name, cluster string) string {
		response, err := r.CreateVolume(t.Context(), &csi.CreateVolumeRequest{
			Name: name, VolumeCapabilities: []*csi.VolumeCapability{oneNode()}, Parameters: map[string]string{"context/clusterID": cluster},
		})
		r.must(err)
		return response.GetVolume().GetVolumeId()
	}
	one, two, later := volumeOf("one", "a"), volumeOf("two", "b"), volumeOf("later", "a")
	path, other := r.use(node, one), r.use(node, two)
	file, err := os.Create(filepath.Join(path, "file"))
	r.must(err)
	defer file.Close()
	write := func() error { _, err := file.WriteString("x"); return err }

	r.must(r.unpublish(one, node.id))
	r.must(write())
	r.network(csiaddons.FenceMethod, "a", "10.0.0.2/32")
	r.network(csiaddons.FenceMethod, "b", "10.0.0.3/32")
	r.must(write())
	r.network(csiaddons.FenceMethod, "a", "10.0.0.1/32")
	if err := write(); !errors.Is(err, syscall.EIO) {
		t.Errorf("writing from a node that is fenced: %v, want EIO", err)
	}
	checkAllFail(t, path)
	r.must(os.WriteFile(filepath.Join(other, "file"), nil, 0o644))
	r.must(r.publish(later, node.id))
	wantCode(t, r.stage(node, later), "Unavailable")

	r.network(csiaddons.UnfenceMethod, "a", "10.0.0.1/32")
	r.must(write())
	r.must(r.stage(node, later))
}
