package rig

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
)

const (
	// vendorChart installs the simulated driver without ha-sidecar.
	vendorChart = "test/kit/rig/vendorchart"
	// agentImage has ha-sidecar, fence_ipmilan and fence_netio.
	agentImage = "ha-sidecar-agents"
	ipmiUser   = "admin"
	// IPMIPassword is the password of all machines' management controllers.
	IPMIPassword = "canary-4kq7zw9x" //nolint:gosec // of simulated controllers
)

// vendorSteps build a cluster on real nodes as a user has it before InstallCluster.
func (r *Rig) vendorSteps() []step {
	steps := []step{
		{"the control plane", r.startCluster},
		{"the storage", r.openStorage},
		{"the nodes", r.startNodes},
	}
	if r.cfg.VCenter {
		steps = append(steps, step{"the vCenter", r.startVCenter})
	} else if r.cfg.Outlets {
		steps = append(steps, step{"the power strip", r.startPowerStrip})
	} else if !r.cfg.WithoutIPMI {
		steps = append(steps, step{"the machines' IPMI controllers", r.startIPMI})
	}
	if r.cfg.Untidy || r.cfg.Services {
		steps = append(steps, step{"the DNS server", r.startDNS})
	}
	if r.cfg.WithoutDriver {
		return append(steps, step{"the namespace " + SidecarNamespace, r.applyNamespace})
	}
	const vendors = "the pods of helm install " + vendorChart
	registered := step{"the drivers on each node", r.awaitNodes}
	if !r.cfg.Untidy {
		return append(steps, step{vendors, r.installVendors}, registered)
	}
	return append(steps,
		step{vendors, func(ctx context.Context) error { return r.onUntidyNode(ctx, r.installVendors) }},
		registered,
		step{"the other pods of " + UntidyNode, r.makeUntidy},
	)
}

// ipmiAddress is on the nodes' bridge, at the only address outside the nodes that pods have a route to.
func ipmiAddress(machine int) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr(apiServerAddress), uint16(6231+machine))
}

func (r *Rig) startIPMI(ctx context.Context) error {
	root, err := Program("debian-ipmi")
	if err != nil {
		return err
	}
	for i, m := range r.Machines {
		// The controller outlives the start of the rig.
		if m.ipmi, err = bmc.StartIPMI(context.WithoutCancel(ctx), bmc.IPMIConfig{
			Root: root, Dir: r.path(m.Name + "-ipmi"), Network: r.network(),
			Address: ipmiAddress(i), User: ipmiUser, Password: IPMIPassword,
		}, m); err != nil {
			return err
		}
	}
	return r.proveOwnDevices(ctx)
}

func (r *Rig) installVendors(ctx context.Context) error {
	replicas := 2
	if r.cfg.Untidy || r.cfg.VendorNode != "" {
		replicas = 1
	}
	for _, driver := range r.drivers() {
		name, stateDir := r.DriverName(), nodeStateDir
		if driver == SecondDriver {
			name, stateDir = SecondDriver, nodeSecondDir
		}
		if _, err := r.Helm(ctx, "install", baseName(driver), vendorChart, "--create-namespace", "--wait", "--timeout=10m",
			"--set=kubeletDir="+cmp.Or(r.cfg.KubeletDir, kube.DefaultKubeletDir),
			setJSON("lax", r.cfg.Lax), "--set=node="+r.cfg.VendorNode, setJSON("attacherArgs", append([]string{}, r.cfg.AttacherArgs...)),
			setJSON("attacherEnv", append([]string{}, r.cfg.AttacherEnv...)),
			"--set=name="+name, "--set=stateDir="+stateDir, setJSON("attachRequired", driver == Driver), setJSON("replicas", replicas)); err != nil {
			return err
		}
	}
	return nil
}

// DriverName is the name under which Driver is installed.
func (r *Rig) DriverName() string { return cmp.Or(r.cfg.DriverName, Driver) }

// nameOf returns the name under which Driver or SecondDriver is installed.
func (r *Rig) nameOf(driver string) string {
	if driver == Driver {
		return r.DriverName()
	}
	return driver
}

// UpgradeVendor changes values of Driver's release on real nodes, and waits until its new pods are ready.
func (r *Rig) UpgradeVendor(ctx context.Context, flags ...string) error {
	_, err := r.Helm(ctx, append([]string{"upgrade", baseName(Driver), vendorChart, "--reuse-values", "--wait", "--timeout=10m"}, flags...)...)
	return err
}

// IPMIDevices returns each machine's entry for the power file.
func (r *Rig) IPMIDevices() (devices []Device) {
	for i, m := range r.Machines {
		address := ipmiAddress(i)
		devices = append(devices, Device{Node: m.Name, Agent: "fence_ipmilan", Parameters: map[string]string{
			"ip": address.Addr().String(), "ipport": fmt.Sprint(address.Port()), "lanplus": "1", "cipher": "3",
			"username": ipmiUser, "password": IPMIPassword,
		}})
	}
	return devices
}

// InstallCluster does what a user does on real nodes: it creates the Secret with the power devices, if there are any,
// and runs one helm install with Config.Values. It waits until the pods work.
func (r *Rig) InstallCluster(ctx context.Context, devices []Device) error {
	args := []string{
		"install", ClusterRelease, r.release.Chart, "--set=cluster.enabled=true",
		"--set=sidecar.image.repository=localhost/ha-sidecar,sidecar.image.tag=dev",
		setJSON("replicas", r.cfg.Replicas), setJSON("sidecar.extraArgs", append([]string{}, r.cfg.SidecarArgs...)),
	}
	if len(devices) > 0 {
		if err := r.WritePowerFile(devices...); err != nil {
			return err
		}
		if err := r.createPowerSecret(ctx); err != nil {
			return fmt.Errorf("creating the Secret with the power file: %w", err)
		}
		args = append(args, "--set=cluster.power.secretName="+powerSecret)
	}
	if r.cfg.VCenter {
		args = append(args, "--set=sidecar.image.repository=localhost/"+ordinaryImage)
	} else if len(devices) > 0 {
		args = append(args, "--set=cluster.power.image.repository=localhost/"+agentImage+",cluster.power.image.tag=dev")
	}
	for _, value := range append(r.proofValues(), r.cfg.Values...) {
		args = append(args, "--set="+value)
	}
	return r.installRelease(ctx, args)
}

// ChangePowerSecret replaces the devices of InstallCluster. The kubelets pass that on within about a minute.
func (r *Rig) ChangePowerSecret(ctx context.Context, devices []Device) error {
	if err := r.WritePowerFile(devices...); err != nil {
		return err
	}
	if err := r.Client.CoreV1().Secrets(SidecarNamespace).Delete(ctx, powerSecret, metav1.DeleteOptions{}); err != nil {
		return fmt.Errorf("deleting the Secret with the power file: %w", err)
	}
	return r.createPowerSecret(ctx)
}

// ChangeClusterValue is UpgradeCluster without the wait, which would not end while a node is down.
func (r *Rig) ChangeClusterValue(ctx context.Context, value string) error {
	_, err := r.Helm(ctx, "upgrade", ClusterRelease, r.release.Chart, "--reuse-values", "--set="+value)
	return err
}

// UpgradeCluster changes a value of the release of InstallCluster, and waits until the new pods work.
func (r *Rig) UpgradeCluster(ctx context.Context, value string) error {
	return r.installRelease(ctx, []string{"upgrade", ClusterRelease, r.release.Chart, "--reuse-values", "--set=" + value, "--wait", "--timeout=10m"})
}
