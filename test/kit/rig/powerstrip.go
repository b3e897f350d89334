package rig

import (
	"context"
	"fmt"
	"net"

	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
)

// What fence_netio needs for the power strip of Config.Outlets. It has the agent's default port.
const (
	PowerStripAddress  = gatewayAddress
	PowerStripUser     = ipmiUser
	PowerStripPassword = IPMIPassword
)

func (r *Rig) startPowerStrip(ctx context.Context) error {
	var listener net.Listener
	if err := inside(r.network(), func() (err error) {
		listener, err = net.Listen("tcp", net.JoinHostPort(PowerStripAddress, "1234"))
		return err
	}); err != nil {
		return fmt.Errorf("listening as a power strip: %w", err)
	}

	var machines []bmc.Power
	for _, m := range r.Machines {
		machines = append(machines, m)
	}

	// The strip outlives the start of the rig.
	r.PowerStrip = bmc.ServePowerStrip(context.WithoutCancel(ctx), listener, PowerStripUser, PowerStripPassword, machines...)
	return nil
}
