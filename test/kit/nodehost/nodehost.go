// Package nodehost runs a real node of the rig in a QEMU guest that has Debian's systemd and only cgroup v2.
// Host is this machine's end, and Init is the guest's.
//
// The guest runs the same "localcluster node" as this machine would. It sees the programs and the node's shares through
// 9p, at the same paths. Its eth0 joins a bridge of its own to the cluster's bridge.
package nodehost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/qemu"
)

// Shape is where in the guest localcluster runs. Its value is the part of a systemd service that starts it there.
type Shape string

// The shapes.
const (
	// BareHost is an ordinary service. systemd owns the root cgroup, and enables only the controllers that it uses.
	BareHost Shape = "ExecStart=" + serveCommand
	// Container is like a privileged container: its root cgroup has processes, and passes no controller on.
	// Delegate makes systemd offer it all controllers. Like an engine's shim, the first unshare stays outside that cgroup.
	Container Shape = `Delegate=yes
ExecStart=/usr/bin/unshare --pid --fork --mount-proc sh -ec '\
  mkdir /sys/fs/cgroup/container; echo 1 >/sys/fs/cgroup/container/cgroup.procs; \
  exec unshare --cgroup sh -ec "umount /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup; exec ` + serveCommand + `"'`
)

// service is the only unit that systemd starts. The Shape follows.
const service = `[Unit]
DefaultDependencies=no
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate

[Service]
StandardOutput=file:/dev/console
StandardError=inherit
`

// setUp makes what localcluster expects in a cluster's directory. The guest's own network stands in for the cluster's.
const setUp = `mkdir /cluster
mount -t tmpfs tmpfs /cluster
ln -s /pki /cluster/pki
ln -s /proc/1/ns/net /cluster/network
ip link add cluster0 up type bridge
ip link set eth0 master cluster0 up
ip route add 10.77.0.0/24 dev cluster0
`

// plugIn adds the tap device $1 to the cluster's bridge, and routes the pods of node number $2 as localcluster would.
const plugIn = `ip link set "$1" master cluster0 up
ip route replace "10.78.$2.0/24" via "10.77.0.$((10 + $2))"`

const (
	kernel = "6.1"
	// programsVariable names the folder in which localcluster finds the kubelet, if that is not bin/kubernetes.
	programsVariable = "LOCALCLUSTER_PROGRAMS"
	powerOffTimeout  = 10 * time.Minute
)

// hardware has QEMU's arguments for the guest's memory, processor and clock.
var hardware = []string{
	"-m", "2560",
	// With a newer processor, programs copy memory by an instruction that QEMU emulates byte by byte.
	"-cpu", "Nehalem",
	// While the guest is busy, its clock counts 2 ns for each instruction, and so falls behind. Otherwise a slow machine
	// would miss the kubelet's timeouts of a second, and spend all its time on the kubelet's periodic work.
	"-icount", "shift=1,sleep=on",
}

// Config describes a Host.
type Config struct {
	// Bin is the directory with localcluster, nodehostinit, kernels, debian-systemd, and the node's root and images.
	Bin string
	// Dir receives console.log and a socket.
	Dir   string
	Shape Shape
}

// Host is a guest for one boot of one node. It starts with the node, and runs on after the node's power-off.
type Host struct {
	cfg   Config
	guest *qemu.Server

	// ended is closed when "localcluster node boot" has ended, with the result in err.
	ended chan struct{}
	err   error
	// powerOff has the context of Boot, without its end.
	powerOff func() error
}

// New returns a Host that does not run yet.
func New(cfg Config) *Host { return &Host{cfg: cfg, ended: make(chan struct{})} }

// Boot starts the guest, and in it "localcluster node boot" with the flags. dir is the cluster's directory.
func (h *Host) Boot(ctx context.Context, dir, node string, flags []string) error {
	if h.guest != nil {
		return fmt.Errorf("%s cannot boot again, because its guest has the shares of the first boot", node)
	}

	// The rig reads the logs of the kubelet and of the pods where a node on this machine would have them.
	logs := filepath.Join(dir, "nodes", node, "var/log")
	if err := os.MkdirAll(logs, 0o755); err != nil {
		return fmt.Errorf("making the directory for the logs of %s: %w", node, err)
	}
	flags = append(slices.Clone(flags), "--share="+logs+":/var/log")

	if err := h.startGuest(ctx, dir, node, flags); err != nil {
		return err
	}

	if _, err := qemu.Call[bool](ctx, h.guest, "programs.StartNode", h.command("boot", node, flags)); err != nil {
		return err
	}

	// The node outlives its start.
	ctx = context.WithoutCancel(ctx)
	h.powerOff = func() error { return h.stopNode(ctx) }
	go func() {
		defer close(h.ended)
		_, h.err = qemu.Call[bool](ctx, h.guest, "programs.AwaitNode", true)
	}()
	return nil
}

// startGuest boots the guest, and connects it to the cluster's network and to the directories that the flags name.
func (h *Host) startGuest(ctx context.Context, dir, node string, flags []string) error {
	shares, err := sharesFor(h.cfg.Bin, flags)
	if err != nil {
		return err
	}
	guest, err := h.describeGuest(dir, shares)
	if err != nil {
		return err
	}

	// QEMU creates the device, which therefore ends with it.
	guest.Tap = &qemu.Tap{Namespace: filepath.Join(dir, "network"), Name: node}
	if h.guest, err = qemu.StartServer(ctx, guest); err != nil {
		return err
	}

	cmd := exec.CommandContext(ctx, "nsenter", "--net="+guest.Tap.Namespace, "sh", "-ec", plugIn, "sh", node, strings.TrimPrefix(node, "node-"))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("adding the guest to the cluster's bridge: %w: %s", err, out)
	}

	for _, s := range shares {
		if _, err := h.Shell(ctx, `mkdir -p "$1"; mount -t 9p -o "$2" "$3" "$1"`, s.path, s.mountOptions(), s.tag); err != nil {
			return err
		}
	}
	_, err = h.Shell(ctx, setUp)
	return err
}

func (h *Host) describeGuest(dir string, shares []share) (qemu.Guest, error) {
	root := filepath.Join(h.cfg.Bin, "kernels")
	release, err := qemu.FindRelease(root, kernel)
	if err != nil {
		return qemu.Guest{}, err
	}

	// Without a machine ID, systemd would enable all its units, as at a first boot.
	texts := map[string]string{"/etc/machine-id": strings.Repeat("1", 32) + "\n", "/etc/systemd/system/" + unit: service + string(h.cfg.Shape) + "\n"}
	for _, name := range []string{"pki/ca.crt", "pki/ca.key"} {
		content, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return qemu.Guest{}, fmt.Errorf("reading the cluster's authority: %w", err)
		}
		texts["/"+name] = string(content)
	}

	system := systemShare
	system.path = filepath.Join(h.cfg.Bin, "debian-systemd/usr")
	args := slices.Concat(hardware, system.qemuArgs())
	for _, s := range shares {
		args = append(args, s.qemuArgs()...)
	}

	return qemu.Guest{
		Root: root, Release: release, Console: filepath.Join(h.cfg.Dir, "console.log"), Texts: texts, Args: args,
		Programs: map[string]string{qemu.InitPath: filepath.Join(h.cfg.Bin, "nodehostinit")},
		Modules:  strings.Fields("virtio_net configfs 9pnet_virtio 9p bridge veth overlay loop crc32c_generic ext4"),
	}, nil
}

// Control runs an action of "localcluster node" in the guest, and returns its output.
func (h *Host) Control(ctx context.Context, action, node string, more ...string) (string, error) {
	return qemu.Call[string](ctx, h.guest, "programs.Run", h.command(action, node, more))
}

func (h *Host) command(action, node string, more []string) []string {
	return append([]string{
		"env", programsVariable + "=" + os.Getenv(programsVariable), filepath.Join(h.cfg.Bin, "localcluster"), "node", action, node, "--dir=/cluster",
	}, more...)
}

// Shell runs a script with its arguments where localcluster runs, outside the node. It returns the output.
func (h *Host) Shell(ctx context.Context, script string, args ...string) (string, error) {
	out, err := qemu.Call[string](ctx, h.guest, "programs.Run", append([]string{"sh", "-ec", script, "sh"}, args...))
	return strings.TrimSpace(out), err
}

// Err is nil unless the node or the guest has failed.
func (h *Host) Err() error {
	select {
	case <-h.ended:
		return h.err
	default:
		return nil
	}
}

// PowerOff ends the node, and fails unless localcluster has cleaned up.
func (h *Host) PowerOff() error { return h.powerOff() }

func (h *Host) stopNode(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, powerOffTimeout)
	defer cancel()

	_, err := qemu.Call[bool](ctx, h.guest, "programs.SignalNode", true)
	select {
	case <-h.ended:
		return errors.Join(err, h.err)
	case <-ctx.Done():
		return fmt.Errorf("waiting for the end of the node in the guest: %w", context.Cause(ctx))
	}
}

// Stop switches the guest off.
func (h *Host) Stop() {
	if h.guest != nil {
		h.guest.Stop()
	}
}
