package app

import (
	"fmt"

	"github.com/spf13/pflag"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/networkfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/peerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// NetworkFenceOptions configure --fence=network.
type NetworkFenceOptions struct {
	Addresses []string
}

// networkFence cuts a node off from all volumes of the driver, with NetworkFence of csi-addons.
var networkFence = &fenceKind{
	name: string(classfence.Network), scope: volume.ScopeDriver, build: buildNetworkFence,
	addFlags: (*Options).addNetworkFenceFlags, validate: (*Options).validateNetworkFence,
	driverRights: permissions.NetworkFence, hasPeers: true,
	reaches: func(node *v1.Node, source *v1.CSIPersistentVolumeSource) error {
		_, err := volume.NetworkFenceOf(node, source)
		return err
	},
	capability: &fenceCapability{
		name: "NETWORK_FENCE", isIn: csiclient.Capabilities.NetworkFence,
		addFlags: (*Options).addAddonsFlags, configure: (*Options).configureAddons,
		missing: "--fence=network is set, but the driver does not serve NetworkFence of csi-addons",
		remedy:  "enable it in the driver, set --csi-addons-address if it has a socket of its own, or set another --fence (driver.addonsSocketName and failover.fence in the chart)",
	},
}

func (o *Options) addNetworkFenceFlags(fs *pflag.FlagSet) {
	fs.StringSliceVar(&o.NetworkFence.Addresses, "fence-addresses", o.NetworkFence.Addresses, "where the storage sees nodes: InternalIP, or NODE=ADDRESS,...")
}

func (o *Options) addAddonsFlags(fs *pflag.FlagSet) {
	fs.StringVar(&o.CSIAddonsAddress, "csi-addons-address", o.CSIAddonsAddress, "csi-addons socket for --fence=network; empty: --csi-address")
}

func (o *Options) configureAddons(cfg *csiclient.Config) {
	cfg.NetworkFence = true
	cfg.AddonsAddress = o.CSIAddonsAddress
}

func (o *Options) validateNetworkFence(errs *flagErrors) {
	if o.Failover.Fence != string(classfence.Network) && !o.Cluster.Enabled {
		errs.addIf(o.CSIAddonsAddress != "", "--csi-addons-address needs --fence=network")
		errs.addIf(len(o.NetworkFence.Addresses) > 0, "--fence-addresses needs --fence=network")
	}
	validSocket(errs, "csi-addons-address", o.CSIAddonsAddress)
	_, err := networkfence.ParseAddresses(o.NetworkFence.Addresses)
	errs.addIf(err != nil, "--fence-addresses: %w", err)
}

func buildNetworkFence(d deps, c *controllers) (fence, error) {
	f, err := newNetworkFence(d, c, nil)
	if err != nil {
		return fence{}, err
	}

	isUsable := func(va *storagev1.VolumeAttachment, node *v1.Node, source *v1.CSIPersistentVolumeSource) bool {
		return d.opts.enforces() && c.testResults.Accepts(va) == nil && f.reaches(node, source) == nil
	}
	offers, err := peerfence.NewOffers(d.clients.Work, d.shared, d.driver.Name(), isUsable)
	f.tasks = []task{{name: "peerfence", run: offers.Run}}
	return f, err
}

// newNetworkFence builds the network fence. If cluster is nil, the fence calls the driver itself.
func newNetworkFence(d deps, c *controllers, cluster *networkfence.Cluster) (fence, error) {
	addresses, err := networkfence.ParseAddresses(d.opts.NetworkFence.Addresses)
	if err != nil {
		return fence{}, fmt.Errorf("reading --fence-addresses: %w", err)
	}
	cfg := networkfence.Config{
		DriverName: d.drivers.Name(), Driver: d.driver, Cluster: cluster, Client: d.clients.Work, Informers: d.shared,
		Recorder: d.recorder, IsLeader: d.leader.IsLeader, HoldOff: d.opts.attachHoldOff(),
		Namespace: d.namespace, Dynamic: d.clients.Dynamic, Addresses: addresses,
		NodeFailed:  c.monitor.NodeFailedEarly,
		LostStorage: func(node string) bool { return c.decider.HasLostStorage(node) },
	}

	fencer, err := networkfence.New(cfg)
	if err != nil {
		return fence{}, err
	}
	return fence{
		fencer: fencer, run: fencer.Run, reaches: fencer.Reaches, acknowledged: fencer.Acknowledged, cutOffNodes: fencer.CutOffNodes,
		problems: fencer.Problems, waits: fencer.Waits, caveats: fencer.Caveats, knowsAllAddresses: fencer.KnowsAllAddresses,
	}, nil
}
