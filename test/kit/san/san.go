// Package san runs an iSCSI array and the storage stacks of its nodes in one QEMU guest: the kernel's target,
// open-iscsi, multipathd and ext4. SAN is the host's end, and Serve is the guest's.
package san

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/test/kit/qemu"
)

// Model is what a disk calls itself. multipathd chooses its built-in settings by that.
type Model struct{ Vendor, Product string }

// Models for which multipathd has settings.
var (
	NetApp     = Model{"NETAPP", "LUN C-Mode"}
	HPE3PAR    = Model{"3PARdata", "VV"}
	PowerStore = Model{"DellEMC", "PowerStore"}
)

// Config of a SAN.
type Config struct {
	// Root is the directory that hack/kernels.sh has filled, and Kernel is a version there, such as 6.1.
	Root, Kernel string
	// Init is the program saninit.
	Init string
	// Dir receives console.log and a socket.
	Dir string
	// RecheckWWID sets recheck_wwid in multipath.conf.
	RecheckWWID bool
}

var (
	guestFiles = strings.Fields(`
		usr/bin/udevadm usr/lib/udev/scsi_id usr/sbin/mke2fs etc/mke2fs.conf usr/sbin/dmsetup usr/sbin/iscsid usr/sbin/iscsiadm
		usr/sbin/multipathd usr/lib/multipath/*.so usr/lib/x86_64-linux-gnu/libgcc_s.so.1`)
	kernelModules = strings.Fields(`
		crc32c_generic crct10dif_generic ext4
		scsi_dh_alua sd_mod iscsi_tcp target_core_file iscsi_target_mod dm-service-time dm-queue-length`)
)

// SAN is a running guest. Its clock is the host's.
type SAN struct{ guest *qemu.Server }

// Start boots the guest, and waits until it serves.
func Start(ctx context.Context, cfg Config) (*SAN, error) {
	release, err := qemu.FindRelease(cfg.Root, cfg.Kernel)
	if err != nil {
		return nil, err
	}
	guest, err := qemu.StartServer(ctx, qemu.Guest{
		Root: cfg.Root, Release: release, Files: guestFiles, Modules: kernelModules, Console: filepath.Join(cfg.Dir, "console.log"),
		Programs: map[string]string{qemu.InitPath: cfg.Init}, Texts: map[string]string{multipathConfPath: cfg.multipathConf()},
		Args: []string{"-m", "768"},
	})
	if err != nil {
		return nil, err
	}
	return &SAN{guest}, nil
}

// multipathConf leaves the settings of each model alone. The timeout lets a command of multipathd work on a busy host.
func (cfg Config) multipathConf() string {
	settings := "find_multipaths yes\nuxsock_timeout 120000\n"
	if cfg.RecheckWWID {
		settings += "recheck_wwid yes\n"
	}
	return "defaults {\n" + settings + "}\n"
}

// Stop switches the guest off, which ends the calls that hang.
func (s *SAN) Stop() { s.guest.Stop() }

func (s *SAN) do(ctx context.Context, method string, request any) error {
	_, err := qemu.Call[bool](ctx, s.guest, method, request)
	return err
}

// Create makes a volume with an empty ext4, unless it exists.
func (s *SAN) Create(ctx context.Context, v Volume) error { return s.do(ctx, "array.Create", v) }

// Delete removes a volume that is mapped to no node.
func (s *SAN) Delete(ctx context.Context, volume string) error {
	return s.do(ctx, "array.Delete", volume)
}

// Map gives a volume the lowest free LUN of a node.
func (s *SAN) Map(ctx context.Context, d Disk) error { return s.do(ctx, "array.Map", d) }

// Unmap frees the LUN. The node keeps its devices.
func (s *SAN) Unmap(ctx context.Context, d Disk) error { return s.do(ctx, "array.Unmap", d) }

// LUNs returns all that are mapped.
func (s *SAN) LUNs(ctx context.Context) (map[Disk]int, error) {
	return qemu.Call[map[Disk]int](ctx, s.guest, "array.LUNs", true)
}

// ChangedBlocks counts the blocks of a volume's backing store that differ from when it was created.
func (s *SAN) ChangedBlocks(ctx context.Context, volume string) (int, error) {
	return qemu.Call[int](ctx, s.guest, "array.ChangedBlocks", volume)
}

// Mount scans for the LUN, and mounts the multipath map that has the volume's WWID.
func (s *SAN) Mount(ctx context.Context, m Mount) error { return s.do(ctx, "nodes.Mount", m) }

// Unmount unmounts without force, and then removes the node's devices.
func (s *SAN) Unmount(ctx context.Context, d Disk) error { return s.do(ctx, "nodes.Unmount", d) }

// Run runs a command line whose arguments have no spaces, as a node's administrator would, and returns its output.
func (s *SAN) Run(ctx context.Context, line string) (string, error) {
	return qemu.Call[string](ctx, s.guest, "nodes.Run", line)
}

// File makes a system call in the guest. If that fails, the error is its syscall.Errno.
func (s *SAN) File(ctx context.Context, c FileCall) (FileResult, error) {
	result, err := qemu.Call[FileResult](ctx, s.guest, "files.Call", c)
	if result.Errno != 0 {
		return result, result.Errno
	}
	return result, err
}
