package inject

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// checkFlags refuses the flags on which the new pod would crash, or that ask for what it cannot do.
func (p *plan) checkFlags() error {
	if why := p.whyNoFailover(); why != "" && p.enforces() {
		return errors.New("--mode=enforce cannot move pods, because " + why)
	}
	if fence := p.options.flags.valueOr("fence", "none"); fence != "none" && !p.attachRequired() {
		return fmt.Errorf("--fence=%s cannot work, because the CSIDriver has attachRequired: false; leave the flag out", fence)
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

// checkReclaimPolicy refuses to replace a provisioner that keeps volumes which ha-sidecar would delete. Before v5, deleting
// a PersistentVolume ahead of its claim kept the data, and users may rely on that.
func (p *plan) checkReclaimPolicy() error {
	const accept = gateHonorPolicy + "=true"
	if slices.Contains(strings.Split(p.flags["feature-gates"], ","), accept) {
		return nil
	}

	for _, s := range p.replaced {
		if s.controller == provisioner && s.isOlderThan("5.0") {
			return fmt.Errorf("container %s keeps the data if a PersistentVolume is deleted before its claim, but ha-sidecar follows the reclaim policy "+
				"and deletes it, as external-provisioner does since v5; give the volumes that must stay the policy Retain and add --arg=--feature-gates=%s, "+
				"or leave the container in the pod with --keep=%s", s, accept, s.Name)
		}
	}
	return nil
}
