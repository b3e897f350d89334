package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
	"github.com/ha-sidecar/ha-sidecar/test/kit/results"
	"github.com/ha-sidecar/ha-sidecar/test/kit/usage"
)

// Where the drivers' charts expect the storage on a real node.
const (
	nodeStateDir  = "/var/lib/simdriver"
	nodeArrayDir  = "/var/lib/simdriver-array"
	nodeSecondDir = "/var/lib/simdriver-second"
)

// localcluster gives these addresses to the bridge of the real nodes.
const (
	apiServerAddress = "10.96.0.1"
	gatewayAddress   = "10.77.0.1"
)

// images are the archives in bin/images that every real node gets.
var images = []string{"busybox", "ha-sidecar", "simdriver"}

// Machine is a real node: a kubelet and containerd in namespaces of their own, and a connection to the
// simulated storage array.
type Machine struct {
	Name string

	rig *Rig
	// ipmi is set in cluster mode.
	ipmi *bmc.IPMI
	on   atomic.Bool

	// mu is held while the power is switched.
	mu sync.Mutex
	// node and array are nil while the machine is off.
	node, array part
	lastOff     time.Time
	// hangs is true from Freeze until Thaw or the next boot.
	hangs atomic.Bool
}

// Machine returns the real node with the name, which must exist.
func (r *Rig) Machine(name string) *Machine {
	return r.Machines[slices.IndexFunc(r.Machines, func(m *Machine) bool { return m.Name == name })]
}

func (r *Rig) startMachines(ctx context.Context) error {
	errs := make([]error, r.cfg.Nodes)
	var wg sync.WaitGroup
	for i, name := range r.nodeNames() {
		m := &Machine{Name: name, rig: r}
		r.Machines = append(r.Machines, m)
		wg.Go(func() { errs[i] = m.Boot(ctx) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Boot powers the machine on, and waits until Kubernetes has this boot as a Ready node.
func (m *Machine) Boot(ctx context.Context) error {
	m.hangs.Store(false)
	previous := m.BootID()
	node, err := m.switchOn(ctx)
	if err != nil {
		return err
	}
	err = m.rig.Await(ctx, m.Name+" has booted and is Ready", func() bool {
		return node.Err() != nil || m.BootID() != previous && m.rig.schedulable(m.Name)
	})
	return errors.Join(err, node.Err())
}

// SwitchOn is Boot without the wait. It does nothing if the machine is on.
func (m *Machine) SwitchOn(ctx context.Context) error {
	m.hangs.Store(false)
	_, err := m.switchOn(ctx)
	return err
}

func (m *Machine) switchOn(ctx context.Context) (_ part, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.IsOn() {
		return m.node, nil
	}
	r := m.rig
	mount := r.path(m.Name + "-array")
	if err := os.MkdirAll(mount, 0o755); err != nil {
		return nil, fmt.Errorf("making the mount point of the array: %w", err)
	}
	args, err := m.bootArgs(mount)
	if err != nil {
		return nil, err
	}
	m.array, err = r.startPart(ctx, m.Name+"-array", "simdriver", "Serving", "array", "--state-dir="+r.StateDir(), "--node-id="+m.Name, "--mount="+mount)
	if err != nil {
		return nil, err
	}
	m.node, err = m.startNode(ctx, args)
	m.on.Store(err == nil)
	return m.node, err
}

// startNode runs "localcluster node boot" with the flags.
func (m *Machine) startNode(ctx context.Context, flags []string) (part, error) {
	host := m.rig.cfg.Hosts[m.Name]
	if host == nil {
		return m.rig.startPart(ctx, m.Name, "localcluster", "", m.args("boot", flags...)...)
	}

	if err := host.Boot(ctx, m.rig.Cluster.Dir(), m.Name, flags); err != nil {
		return nil, err
	}
	return host, nil
}

// IsOn reports whether the machine has power, even if it is frozen.
func (m *Machine) IsOn() bool { return m.on.Load() }

// LastOff is when the last power-off was complete, or zero if there was none.
func (m *Machine) LastOff() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lastOff
}

// BootID is the boot ID that the Node shows.
func (m *Machine) BootID() string {
	if node := m.rig.Node(m.Name); node != nil {
		return node.Status.NodeInfo.BootID
	}
	return ""
}

func (m *Machine) bootArgs(array string) ([]string, error) {
	r := m.rig
	root, err := Program("debian")
	if err != nil {
		return nil, err
	}
	args := []string{"--root=" + root, "--feature-gates=" + r.cfg.FeatureGates, "--share=" + r.StateDir() + ":" + nodeStateDir, "--share=" + array + ":" + nodeArrayDir}
	needed := slices.Concat(images, r.cfg.Images)
	if r.cfg.ClusterMode {
		args = append(args, "--share="+r.stateDirOf(SecondDriver)+":"+nodeSecondDir)
		if !r.cfg.WithoutDriver {
			needed = append(needed, "csi-provisioner", "csi-attacher")
		}
		if r.cfg.VCenter {
			needed = append(needed, ordinaryImage)
		} else if !r.cfg.WithoutIPMI {
			needed = append(needed, agentImage)
		}
	}
	for _, image := range needed {
		archive, err := Program("images/" + image + ".tar")
		if err != nil {
			return nil, err
		}
		args = append(args, "--image="+archive)
	}
	for _, share := range r.cfg.Shares {
		args = append(args, "--share="+share)
	}
	for _, arg := range r.cfg.NodeArgs {
		args = append(args, "--arg="+arg)
	}
	for _, line := range r.cfg.KubeletConfig {
		args = append(args, "--kubelet-config="+line)
	}
	return args, nil
}

// PowerOff ends the machine at once. What it has not written to its volumes is lost.
func (m *Machine) PowerOff(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.IsOn() {
		return nil
	}
	// The processes must not see the storage go, and the kernel must not answer for them while they end.
	return errors.Join(m.Freeze(ctx), m.Partition(ctx), m.cutPower())
}

// SwitchOff is PowerOff, for a management controller.
func (m *Machine) SwitchOff(ctx context.Context) error { return m.PowerOff(ctx) }

// cutPower stops the array first, because the kernel flushes the node's filesystems when its last process ends.
// mu must be held.
func (m *Machine) cutPower() error {
	var errs []error
	for _, p := range []part{m.array, m.node} {
		if p == nil {
			continue
		}
		if err := p.PowerOff(); err != nil {
			errs = append(errs, fmt.Errorf("powering %s off: %w", m.Name, err))
		}
	}
	m.array, m.node, m.lastOff = nil, nil, time.Now()
	m.on.Store(false)
	return errors.Join(errs...)
}

// Reboot is a power cycle.
func (m *Machine) Reboot(ctx context.Context) error {
	if err := m.PowerOff(ctx); err != nil {
		return err
	}
	return m.Boot(ctx)
}

// Partition cuts the machine off from the cluster. Its pods keep running, and still reach the storage.
func (m *Machine) Partition(ctx context.Context) error { return m.do(ctx, "partition") }

// Reconnect ends a partition.
func (m *Machine) Reconnect(ctx context.Context) error { return m.do(ctx, "reconnect") }

// BlockAPIServer drops what the machine and its pods send to the API server. The other nodes still reach the machine.
func (m *Machine) BlockAPIServer(ctx context.Context) error {
	_, err := m.Run(ctx, "busybox", "ip", "route", "replace", "blackhole", apiServerAddress)
	return err
}

// UnblockAPIServer ends BlockAPIServer.
func (m *Machine) UnblockAPIServer(ctx context.Context) error {
	_, err := m.Run(ctx, "busybox", "ip", "route", "replace", apiServerAddress, "via", gatewayAddress)
	return err
}

// Freeze stops all processes of the machine, as in a paused VM.
func (m *Machine) Freeze(ctx context.Context) error {
	m.hangs.Store(true)
	return m.do(ctx, "freeze")
}

// Thaw ends a freeze.
func (m *Machine) Thaw(ctx context.Context) error {
	m.hangs.Store(false)
	return m.do(ctx, "thaw")
}

// KillKubelet kills the kubelet and leaves the containers running.
func (m *Machine) KillKubelet(ctx context.Context) error { return m.do(ctx, "kill-kubelet") }

// StartKubelet starts the kubelet after KillKubelet.
func (m *Machine) StartKubelet(ctx context.Context) error { return m.do(ctx, "start-kubelet") }

// PauseKubelet leaves the kubelet no CPU time. Its port still accepts connections.
func (m *Machine) PauseKubelet(ctx context.Context) error { return m.signal(ctx, "kubelet", "STOP") }

// ContinueKubelet ends PauseKubelet.
func (m *Machine) ContinueKubelet(ctx context.Context) error { return m.signal(ctx, "kubelet", "CONT") }

// signal finds only this machine's processes of the program, because the machine has its own PID namespace.
func (m *Machine) signal(ctx context.Context, program, signal string) error {
	_, err := m.Run(ctx, "busybox", "sh", "-c", "kill -"+signal+" $(pidof "+program+")")
	return err
}

// KubeletCPU returns how many seconds of CPU the running kubelet has used.
func (m *Machine) KubeletCPU(ctx context.Context) (float64, error) {
	stat, err := m.Run(ctx, "busybox", "sh", "-c", "cat /proc/$(pidof kubelet)/stat")
	return usage.ParseCPU(stat), err
}

// Command returns a command that runs on the machine, with the programs of bin/debian. It also works during
// a partition or a freeze, and ends with the machine. A machine on a Host has only Run.
func (m *Machine) Command(ctx context.Context, command ...string) *exec.Cmd {
	return m.rig.Cluster.Command(ctx, m.args("exec", append([]string{"--"}, command...)...)...)
}

// Run runs a command on the machine and returns its output.
func (m *Machine) Run(ctx context.Context, command ...string) (string, error) {
	return m.control(ctx, "exec", append([]string{"--"}, command...)...)
}

func (m *Machine) do(ctx context.Context, action string) error {
	_, err := m.control(ctx, action)
	return err
}

// control runs an action of "localcluster node" where the machine is, and returns its output.
func (m *Machine) control(ctx context.Context, action string, more ...string) (string, error) {
	if host := m.rig.cfg.Hosts[m.Name]; host != nil {
		return host.Control(ctx, action, m.Name, more...)
	}
	return output(m.rig.Cluster.Command(ctx, m.args(action, more...)...))
}

func (m *Machine) args(action string, more ...string) []string {
	return append([]string{"node", action, m.Name, "--dir=" + m.rig.Cluster.Dir()}, more...)
}

func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("running %s: %w: %s", strings.Join(cmd.Args[1:], " "), err, strings.TrimSpace(stderr.String()))
	}
	return string(out), err
}

// stop powers the machine off, and copies the logs of its kubelet, containerd and pods to logs/NODE.
func (m *Machine) stop() (err error) {
	if m.ipmi != nil {
		err, m.ipmi = m.ipmi.Stop(), nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return errors.Join(err, m.cutPower(), m.CopyLogs(m.rig.path("logs/"+m.Name)))
}

// CopyLogs copies the logs of the machine's programs and pods to a directory.
func (m *Machine) CopyLogs(to string) error {
	// This has only links to the logs of the pods, which do not resolve outside the node.
	links, _ := filepath.Glob(filepath.Join(m.logDir(), "containers", "*")) // the pattern is valid
	for _, link := range links {
		if err := os.RemoveAll(link); err != nil {
			return err
		}
	}
	return results.Copy(to, os.DirFS(m.logDir()))
}

func (m *Machine) logDir() string {
	return filepath.Join(m.rig.Cluster.Dir(), "nodes", m.Name, "var", "log")
}
