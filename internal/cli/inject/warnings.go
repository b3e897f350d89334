package inject

import (
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
)

// describeWarnings returns what the change can break, and what would make it useless.
func (p *plan) describeWarnings() []string {
	return slices.Concat(p.warnOfKeptMode(), p.warnOfRestarts(), p.warnOfOldProvisioner(), p.warnOfCutDrain(), p.warnOfUselessFailover())
}

// warnOfKeptMode is for the output of helm get manifest. The post-renderer gets the vendor's manifests instead.
func (p *plan) warnOfKeptMode() []string {
	if _, given := p.options.flags["failover-mode"]; given || !p.enforces() {
		return nil
	}
	return []string{"The input enforces, and that stays. A post-renderer keeps no flag: give it --mode=enforce and all others again, or it only observes."}
}

func (p *plan) warnOfRestarts() (lines []string) {
	for _, e := range p.edits {
		if slices.Contains(p.nodePlugins(p.driver), e.workload) {
			lines = append(lines, fmt.Sprintf("The node plugin in %s restarts on every node. If it runs FUSE mounts in its own pod, that breaks them, as any update of it does.", e.workload))
		}
	}
	return lines
}

// warnOfOldProvisioner names the one case in which going back needs a command of its own.
func (p *plan) warnOfOldProvisioner() (lines []string) {
	for _, s := range p.replaced {
		if s.controller == provisioner && s.isOlderThan("3.1") {
			lines = append(lines, fmt.Sprintf("%s never removes the finalizer that ha-sidecar adds to PersistentVolumes. "+
				"If you go back, run the command in docs/sidecar/install.md#go-back.", s))
		}
	}
	return lines
}

func (p *plan) warnOfCutDrain() []string {
	drain, err := time.ParseDuration(p.options.flags["drain-timeout"])
	grace := time.Duration(ptr.Deref(p.target.pod().TerminationGracePeriodSeconds, v1.DefaultTerminationGracePeriodSeconds)) * time.Second
	if err != nil || drain < grace {
		return nil
	}
	return []string{fmt.Sprintf("The kubelet kills the pod after %v, before --drain-timeout has passed. Raise terminationGracePeriodSeconds in the driver's manifests.", grace)}
}

// warnOfUselessFailover reports what is known to keep pods from moving, or to move them already.
func (p *plan) warnOfUselessFailover() (lines []string) {
	if p.whyNoFailover() != "" {
		return nil
	}

	if !p.hasCSIDriver() {
		lines = append(lines, fmt.Sprintf("The input has no CSIDriver, and no pod moves without one. Check with kubectl get csidriver %s, and create it if it is missing.", p.driver))
	}

	known := catalog.DriverNamed(p.driver)
	if known.Local {
		lines = append(lines, fmt.Sprintf("%s %s, so no pod can move.", p.driver, known.Unpublish))
	}
	if known.OwnFailover != "" {
		lines = append(lines, fmt.Sprintf("This storage has no fence for ha-sidecar. To move the pods of a dead node, use %s.", known.OwnFailover))
	}
	if known.Loses != "" {
		lines = append(lines, fmt.Sprintf("%s can lose %s.", known.OwnFailover, known.Loses))
	}

	switch fence := p.flags.valueOr("fence", "none"); {
	case fence == "none":
		return lines
	case fence == "network":
		lines = append(lines, p.warnOfAddonsSocket()...)
	case known.DetachLeavesAccess():
		lines = append(lines, fmt.Sprintf("ha-sidecar will not use --fence=%s, because %s %s. See docs/setup/choose-a-fence.md.", fence, p.driver, known.Unpublish))
	case known.Fence == catalog.DetachHangs:
		lines = append(lines, fmt.Sprintf("--fence=%s moves no pod off a machine that still runs, because %s %s.", fence, p.driver, known.Unpublish))
	}
	return lines
}

// warnOfAddonsSocket finds a driver that serves NetworkFence at a socket of its own.
func (p *plan) warnOfAddonsSocket() []string {
	if p.flags["csi-addons-address"] != "" {
		return nil
	}

	for _, c := range p.target.containers() {
		own, _ := flagsOf(c) // nil for a command line of another form
		if address := own["csi-addons-address"]; address != "" {
			return []string{fmt.Sprintf("Container %s reaches csi-addons at %s. Unless the driver also serves that at its CSI socket, "+
				"--fence=network needs --arg=--csi-addons-address with that socket.", c.Name, address)}
		}
	}
	return nil
}
