package inject

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/catalog"
)

// checkFlags refuses the flags on which the new pod would crash, or with which it would be unsafe.
func (p *plan) checkFlags() error {
	if why := p.whyNoFailover(); why != "" && p.enforces() {
		return errors.New("--mode=enforce cannot move pods, because " + why)
	}
	if err := p.checkFence(); err != nil {
		return err
	}

	// ha-sidecar finds this out only once it has asked the driver.
	lacksTopology := strings.Contains(","+p.flags["feature-gates"], ","+gateTopology+"=false")
	if p.flags.isOn("node-deployment") && p.flags.runs(provisioner) && lacksTopology {
		return errors.New("ha-sidecar provisions on each node only with topology; if the driver supports that, give csi-provisioner --feature-gates=Topology=true")
	}

	if err := p.options.checkArgs(p.flags.withoutVariables().args()); err != nil {
		return fmt.Errorf("ha-sidecar would refuse its flags: %w; correct the flag, or leave its container in the pod with --keep", err)
	}
	return nil
}

// checkFence refuses a fence that the user declares for a driver that cannot have it.
func (p *plan) checkFence() error {
	fence := p.options.flags.valueOr("fence", "none")
	if fence == "none" {
		return nil
	}
	if !p.attachRequired() {
		return fmt.Errorf("--fence=%s cannot work, because the CSIDriver has attachRequired: false; leave the flag out", fence)
	}

	// ha-sidecar would start a pod's successor while the old node can still write.
	known := catalog.DriverNamed(p.driver)
	if fence != "network" && known.DetachLeavesAccess() {
		return fmt.Errorf("--fence=%s would let two nodes write one volume, because %s %s; see docs/setup/choose-a-fence.md", fence, p.driver, known.Unpublish)
	}
	return nil
}
