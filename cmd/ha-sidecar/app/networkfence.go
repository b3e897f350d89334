package app

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/ha-sidecar/ha-sidecar/pkg/failover"
	"github.com/ha-sidecar/ha-sidecar/pkg/networkfence"
)

// NetworkFenceOptions configure --fence=network.
type NetworkFenceOptions struct {
	Addresses []string
}

func (n *NetworkFenceOptions) addFlags(fs *pflag.FlagSet) {
	fs.StringSliceVar(&n.Addresses, "fence-addresses", n.Addresses, "where the storage sees nodes: InternalIP, or NODE=ADDRESS,...")
}

func (n NetworkFenceOptions) validate(errs *flagErrors, fence string) {
	errs.addIf(len(n.Addresses) > 0 && fence != string(failover.FenceNetwork), "--fence-addresses needs --fence=network")
	_, err := networkfence.ParseAddresses(n.Addresses)
	errs.addIf(err != nil, "--fence-addresses: %w", err)
}

func (n NetworkFenceOptions) build(d deps, c *controllers) (*networkfence.Fencer, error) {
	addresses, err := networkfence.ParseAddresses(n.Addresses)
	if err != nil {
		return nil, fmt.Errorf("reading --fence-addresses: %w", err)
	}
	cfg := networkfence.Config{
		DriverName: d.driver.Name(), Driver: d.driver, Client: d.clients.Work, Informers: d.shared,
		Recorder: d.recorder, IsLeader: d.leader.IsLeader, HoldOff: d.opts.attachHoldOff(),
		Namespace: d.namespace, Dynamic: d.clients.Dynamic, Addresses: addresses,
	}
	if d.opts.Failover.NodeFailure == nodeLease {
		cfg.NodeFailed = c.monitor.NodeFailed
	}
	return networkfence.New(cfg)
}
