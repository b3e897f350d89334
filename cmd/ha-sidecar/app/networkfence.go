package app

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/pflag"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/networkfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/addonsfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/peerfence/offers"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/movecache"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// NetworkFenceOptions configure --fence=network.
type NetworkFenceOptions struct {
	Addresses []string
}

// networkFence cuts a node off from all volumes of the driver, with NetworkFence of csi-addons.
var networkFence = &fenceKind{
	name: string(classfence.Network), scope: volume.ScopeDriver,
	besideDriver: buildOwnNetworkFence, inCluster: buildAddonsFence,
	addFlags: (*Options).addNetworkFenceFlags, validate: (*Options).validateNetworkFence,
	rights: networkFenceRights,
	offer: func(offer *volume.FenceOffer) {
		offer.HasPeers = true
		offer.Reaches = func(node *v1.Node, source *v1.CSIPersistentVolumeSource) error {
			_, err := volume.NetworkFenceOf(node, source)
			return err
		}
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

func networkFenceRights(d deps) (rights []permissions.Right) {
	if d.opts.Cluster.Enabled {
		rights = []permissions.Right{
			{Resource: addonsfence.Fences.GroupResource().String(), Verbs: "list create patch delete"},
			{Resource: addonsfence.Classes.GroupResource().String(), Verbs: "list"},
		}
	}
	return append(rights, permissions.NetworkFence(d.drivers.Name())...)
}

// buildOwnNetworkFence calls the driver itself, and offers the fence to the sidecars of a pod's other drivers.
func buildOwnNetworkFence(d deps, c *controllers, f *fence) error {
	if err := buildNetworkFence(d, c, f, nil); err != nil {
		return err
	}

	isUsable := func(va *storagev1.VolumeAttachment, node *v1.Node, source *v1.CSIPersistentVolumeSource) bool {
		return d.opts.enforces() && c.testResults.Accepts(va) == nil && c.network.Reaches(node, source) == nil
	}
	offerer, err := offers.New(d.clients.Work, d.shared, d.driver.Name(), isUsable)
	if err != nil {
		return err
	}

	f.tasks = append(f.tasks, task{name: "peerfence", run: offerer.Run})
	return nil
}

// buildAddonsFence has kubernetes-csi-addons call the drivers.
func buildAddonsFence(d deps, c *controllers, f *fence) error {
	err := buildNetworkFence(d, c, f, &networkfence.Cluster{
		Driver: addonsfence.New(d.clients.Dynamic, volume.ClusterName), Covers: f.Covers,
		Drivers: func() []string { return d.networkFenced(c) },
	})
	if err != nil {
		return err
	}

	f.Patience = 30 * time.Second

	// The fence's caveats concern only the pods whose StorageClass declares it.
	f.caveats = func() move.Check {
		check := c.network.Caveats()
		return func(pod *status.Pod, scenario move.Scenario, way status.Way) []move.Caveat {
			if !d.needsNetworkFence(c, pod) {
				return nil
			}
			return check(pod, scenario, way)
		}
	}
	return nil
}

// buildNetworkFence does what both have in common. cluster is nil beside a driver.
func buildNetworkFence(d deps, c *controllers, f *fence, cluster *networkfence.Cluster) error {
	addresses, err := networkfence.ParseAddresses(d.opts.NetworkFence.Addresses)
	if err != nil {
		return fmt.Errorf("reading --fence-addresses: %w", err)
	}
	cfg := networkfence.Config{
		DriverName: d.drivers.Name(), Driver: d.driver, Cluster: cluster, Client: d.clients.Work, Informers: d.shared,
		Recorder: d.recorder, IsLeader: d.leader.IsLeader, HoldOff: d.opts.attachHoldOff(),
		Namespace: d.namespace, Dynamic: d.clients.Dynamic, Addresses: addresses,
		NodeFailed:  c.leases.ReadFailedEarly,
		LostStorage: func(node string) bool { return c.decider.Plan().Nodes[node].LostStorage },
	}

	fencer, err := networkfence.New(cfg)
	if err != nil {
		return err
	}
	c.network = fencer
	f.Reaches = fencer.Reaches
	f.Acknowledged = fencer.Acknowledged

	f.fencer = fencer
	f.tasks = []task{{name: f.kind.controller(), run: fencer.Run}}
	f.problems = fencer.Problems
	f.waits = fencer.Waits
	f.caveats = fencer.Caveats
	return nil
}

// cutOffNodes returns the nodes of the network fence, if there is one, and whether the storage has acknowledged it.
func (c *controllers) cutOffNodes() map[string]bool {
	if c.network == nil {
		return nil
	}
	return c.network.CutOffNodes()
}

// networkFenced returns the drivers for which this process has a network fence.
func (d deps) networkFenced(c *controllers) []string {
	drivers := sets.New[string]()
	if c.classes != nil {
		for _, class := range c.classes.Using(classfence.Network) {
			drivers.Insert(classfence.DriverOf(class))
		}
	} else if d.opts.Failover.Fence == string(classfence.Network) {
		drivers.Insert(d.drivers.Name())
	}
	return sets.List(drivers)
}

// needsNetworkFence reports whether the StorageClass of one of the pod's volumes declares the network fence.
func (d deps) needsNetworkFence(c *controllers, p *status.Pod) bool {
	pod, err := d.shared.Core().V1().Pods().Lister().Pods(p.Namespace).Get(p.Name)
	return err == nil && slices.ContainsFunc(movecache.Volumes(d.shared)(pod), func(pv *v1.PersistentVolume) bool {
		return c.classes.Of(pv) == classfence.Network
	})
}
