package networkfence

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/addonsfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// ClusterDriver is a Driver for several CSI drivers. It gets the name of a secret, and not its content.
type ClusterDriver interface {
	Fence(context.Context, volume.NetworkFence) error
	Unfence(context.Context, volume.NetworkFence) error
	// Check returns why a fence could not be set, as of the last Refresh. It must answer from memory.
	Check(volume.NetworkFence) error
	Refresh(context.Context) error
}

// Cluster makes a Fencer serve several drivers, which then share one record and one hold. All fields are required.
type Cluster struct {
	Driver ClusterDriver
	// Covers selects the volumes that have this fence, and Drivers returns the names of their drivers.
	Covers  func(*v1.PersistentVolume) bool
	Drivers func() []string
}

// secretTimeout bounds the read of a secret, where the caller sets no earlier deadline.
const secretTimeout = time.Minute

// secrets reads the credentials for the storage cluster, if the calls need them.
func (f *Fencer) secrets(ctx context.Context, fence volume.NetworkFence) (map[string]string, error) {
	if f.cfg.Cluster != nil {
		return nil, nil
	}
	return csirequest.ReadSecret(ctx, f.cfg.Client, secretTimeout, fence.Secret)
}

func (f *Fencer) block(ctx context.Context, fence volume.NetworkFence, secrets map[string]string) error {
	if f.cfg.Cluster != nil {
		return f.cfg.Cluster.Driver.Fence(ctx, fence)
	}
	return f.cfg.Driver.FenceNetwork(ctx, fence.CIDRs, fence.Parameters, secrets)
}

func (f *Fencer) allow(ctx context.Context, fence volume.NetworkFence, secrets map[string]string) error {
	if f.cfg.Cluster != nil {
		return f.cfg.Cluster.Driver.Unfence(ctx, fence)
	}
	return f.cfg.Driver.UnfenceNetwork(ctx, fence.CIDRs, fence.Parameters, secrets)
}

// fenceOf returns the fence of a node's InternalIPs.
func (f *Fencer) fenceOf(node *v1.Node, source *v1.CSIPersistentVolumeSource) (volume.NetworkFence, error) {
	if f.cfg.Cluster != nil {
		return addonsfence.FenceOf(node, source)
	}
	return volume.NetworkFenceOf(node, source)
}

const remedyOfUnlisted = "run the node monitor there (nodeMonitor.enabled in the chart); or state all addresses of each node with --fence-addresses " +
	"(failover.fenceAddresses in the chart), where InternalIP means that the nodes reach the storage from no other"

// Reaches returns why a node could not be cut off from a volume, or nil. It makes no request.
func (f *Fencer) Reaches(node *v1.Node, source *v1.CSIPersistentVolumeSource) error {
	// Without a list, the node might write from an address that the fence leaves open.
	if !f.addressesOf(node).IsListed() {
		return move.RefusalError{
			Reason: move.FenceNotTrusted, Remedy: remedyOfUnlisted,
			Detail: "the addresses of node " + node.Name + " are neither stated nor reported by its monitor, and one that is not blocked lets two nodes write one volume",
		}
	}
	return f.checkSetup(node, source)
}

// checkSetup returns what is known to be in the way of a fence, or nil.
func (f *Fencer) checkSetup(node *v1.Node, source *v1.CSIPersistentVolumeSource) error {
	if err := f.checkSources(node); err != nil {
		return err
	}

	fence, err := f.fenceOf(node, source)
	if err != nil || f.cfg.Cluster == nil {
		return err
	}

	addresses := f.addressesOf(node)
	fence.CIDRs = fenceaddress.Union(addresses.Own(), addresses.Known())
	return f.cfg.Cluster.Driver.Check(fence)
}

// Acknowledged reports whether Fence has succeeded for an attachment.
func (f *Fencer) Acknowledged(va *storagev1.VolumeAttachment) bool {
	uid, _ := f.acknowledged.Load(va.Name)
	return uid == va.UID
}

// CutOffNodes returns the nodes whose fence this process has begun and not lifted, and whether the storage has acknowledged it.
func (f *Fencer) CutOffNodes() map[string]bool {
	nodes := map[string]bool{}
	for name, acknowledged := range f.cutOff.Range {
		if node, err := f.nodes.Get(fmt.Sprint(name)); err != nil {
			f.cutOff.Delete(name)
		} else if f.recorded(node) {
			nodes[node.Name], _ = acknowledged.(bool)
		}
	}
	return nodes
}

// forgetDetached forgets the acknowledgements of attachments that are gone.
func (f *Fencer) forgetDetached() {
	for name := range f.acknowledged.Range {
		if _, err := f.attachments.Get(fmt.Sprint(name)); err != nil {
			f.acknowledged.Delete(name)
		}
	}
}

// serves reports whether the Fencer can fence a driver's volumes. It does not depend on a declaration, because a fence
// that has begun must be completed.
func (f *Fencer) serves(driver string) bool {
	return f.cfg.Cluster != nil || driver == f.cfg.DriverName
}

// drivers returns the drivers for which a fence may begin.
func (c Config) drivers() []string {
	if c.Cluster != nil {
		return c.Cluster.Drivers()
	}
	return []string{c.DriverName}
}

// isIdle reports whether no fence may begin, and none is known.
func (f *Fencer) isIdle() bool {
	if len(f.cfg.drivers()) > 0 || !f.storeIsEmpty {
		return false
	}

	nodes, _ := f.nodes.List(labels.Everything()) // listers do not fail
	return !slices.ContainsFunc(nodes, f.recorded)
}
