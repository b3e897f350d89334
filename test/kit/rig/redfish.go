package rig

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"syscall"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

const (
	// RedfishPassword opens Rig.Redfish. It is also a canary: no other text contains it.
	RedfishPassword = "canary-4Qx7Lw2Zt9" //nolint:gosec // of a server on loopback that the rig starts
	// DeviceTimeout is how long one call of fence_redfish may take.
	DeviceTimeout = "20s"

	powerSecret = "power"
)

// Device is an entry of the power file.
type Device struct {
	Node       string            `json:"node,omitempty"`
	ProviderID string            `json:"providerID,omitempty"`
	Agent      string            `json:"agent"`
	Timeout    string            `json:"timeout,omitempty"`
	Parameters map[string]string `json:"parameters"`
}

// startRedfish serves each node's power as the system of the same name, and writes the power file for that.
func (r *Rig) startRedfish(ctx context.Context) error {
	if _, err := os.Stat("/usr/sbin/fence_redfish"); err != nil {
		return fmt.Errorf("%w: run make fence-agents", err)
	}
	r.Redfish = bmc.NewRedfish(RedfishPassword)
	for _, n := range r.Nodes {
		r.Redfish.Add(n.Name, n)
	}
	return errors.Join(r.proveOwnDevices(ctx), r.WritePowerFile(r.Devices()...))
}

// Device maps a node to a system of Rig.Redfish.
func (r *Rig) Device(node, system string) Device {
	return Device{Node: node, Agent: "fence_redfish", Timeout: DeviceTimeout, Parameters: r.Redfish.Parameters(system)}
}

// Devices is the right mapping, in the order of Rig.Nodes.
func (r *Rig) Devices() (devices []Device) {
	for _, n := range r.Nodes {
		devices = append(devices, r.Device(n.Name, n.Name))
	}
	return devices
}

// PowerFilePath is the path of the file that replicas read, unless they are pods.
func (r *Rig) PowerFilePath() string { return r.path("power.yaml") }

// WritePowerFile replaces the power file atomically, as the kubelet replaces the files of a Secret.
func (r *Rig) WritePowerFile(devices ...Device) error {
	file := struct {
		Devices        []Device `json:"devices"`
		MaxOffsPerHour int      `json:"maxOffsPerHour,omitempty"`
		RequireProof   *bool    `json:"requireProof,omitempty"`
	}{Devices: devices, MaxOffsPerHour: r.cfg.MaxOffsPerHour}
	if r.cfg.AcceptUntested {
		file.RequireProof = new(false)
	}

	content, err := json.MarshalIndent(file, "", "  ")
	if err != nil {
		return err
	}
	next := r.PowerFilePath() + ".next"
	if err := os.WriteFile(next, content, 0o600); err != nil {
		return err
	}
	return os.Rename(next, r.PowerFilePath())
}

func (r *Rig) createPowerSecret(ctx context.Context) error {
	content, err := os.ReadFile(r.PowerFilePath())
	if err != nil {
		return err
	}
	files := map[string][]byte{"power.yaml": content}
	if r.vCenter != nil {
		files["ca.crt"] = r.vCenter.ca
	}
	_, err = r.Client.CoreV1().Secrets(SidecarNamespace).Create(ctx, &v1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: powerSecret}, Data: files,
	}, metav1.CreateOptions{})
	return err
}

// IsOn implements bmc.Power.
func (n *Node) IsOn() bool {
	n.power.Lock()
	defer n.power.Unlock()
	return !n.off
}

// SwitchOff implements bmc.Power. Unlike the fault power-off, it also ends the drivers, their mounts and the monitor.
func (n *Node) SwitchOff(ctx context.Context) error {
	n.power.Lock()
	defer n.power.Unlock()
	if n.off {
		return nil
	}
	if n.Monitor != nil {
		n.Monitor.Kill()
	}
	var errs []error
	if n.rig.cfg.ByHelm {
		errs = append(errs, n.saveLogs())
	}
	// Only the agent can end its containers. If it hangs, it is also cut off, and so reports nothing in between.
	errs = append(errs, n.Thaw(), n.Agent.Inject(ctx, nodectl.PowerOff))
	n.KillAgent()
	for _, p := range n.drivers {
		p.Kill()
	}
	n.drivers, n.off = nil, true
	errs = append(errs, n.unmount())
	for _, driver := range n.rig.drivers() {
		store, err := state.New(state.Config{Dir: n.rig.stateDirOf(driver)})
		if err == nil {
			err = store.PowerOff(ctx, n.Name)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// SwitchOn implements bmc.Power.
func (n *Node) SwitchOn(ctx context.Context) error {
	n.power.Lock()
	defer n.power.Unlock()
	if !n.off {
		return nil
	}
	n.off = false
	if err := n.start(ctx); err != nil || n.Monitor == nil {
		return err
	}
	return n.StartMonitor(ctx)
}

// Partition cuts the agent and the monitor off from the API server. The node's pods go on writing.
func (n *Node) Partition(ctx context.Context) error {
	n.power.Lock()
	defer n.power.Unlock()
	return errors.Join(n.Agent.Inject(ctx, nodectl.Partition), signalAll(syscall.SIGSTOP, n.Monitor))
}

// Reconnect ends a partition.
func (n *Node) Reconnect(ctx context.Context) error {
	n.power.Lock()
	defer n.power.Unlock()
	return errors.Join(n.Agent.Release(ctx, nodectl.Partition), signalAll(syscall.SIGCONT, n.Monitor))
}

// Hang stops the node until it is switched off. Its pods block in their next write.
func (n *Node) Hang(ctx context.Context) error {
	if err := n.Partition(ctx); err != nil {
		return err
	}
	n.power.Lock()
	defer n.power.Unlock()
	return errors.Join(n.Freeze(), signalAll(syscall.SIGSTOP, n.drivers...))
}

func signalAll(signal syscall.Signal, processes ...*process.Process) error {
	var errs []error
	for _, p := range processes {
		if p != nil {
			errs = append(errs, p.Signal(signal))
		}
	}
	return errors.Join(errs...)
}
