package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/test/kit/qemu"
)

// What the guest writes to its two serial ports.
const (
	consoleFile      = "console.log"
	observationsFile = "observations.json"
)

// filterPath has --cases in the guest.
const filterPath = "/cases"

// guestFiles are patterns of what the guest needs from the packages, apart from linked libraries.
var guestFiles = strings.Fields(`
	usr/bin/dash usr/bin/mount usr/bin/umount usr/bin/unshare usr/bin/setpriv usr/bin/udevadm usr/bin/sg_persist
	usr/sbin/nft usr/sbin/losetup usr/sbin/mke2fs usr/sbin/mkfs.xfs usr/sbin/dmsetup usr/sbin/lvm usr/sbin/cryptsetup
	usr/sbin/iscsid usr/sbin/iscsiadm usr/sbin/multipathd usr/lib/multipath/*.so usr/lib/x86_64-linux-gnu/libgcc_s.so.1
	usr/sbin/rpcbind usr/sbin/rpc.mountd usr/sbin/rpc.nfsd usr/sbin/nfsdcld usr/sbin/exportfs usr/sbin/mount.nfs usr/sbin/umount.nfs
	etc/mke2fs.conf etc/netconfig etc/protocols etc/rpc etc/services`)

// kernelModules has algorithms before their users.
var kernelModules = strings.Fields(`
	crc32c_generic crct10dif_generic ecb xts algif_skcipher nf_tables loop ext4 xfs
	scsi_dh_alua sd_mod iscsi_tcp target_core_file iscsi_target_mod dm-service-time dm-crypt dm-thin-pool
	nvmet-tcp nvme-tcp nfsd nfsv3 nfsv4`)

// bootGuest runs the guest to its end, and returns what it observed for each case.
func bootGuest(ctx context.Context, o options, release, out string) (map[string]observation, error) {
	machine, err := qemu.Start(qemu.Guest{
		Root: o.root, Release: release, Files: guestFiles, Modules: kernelModules, Console: filepath.Join(out, consoleFile),
		Programs: map[string]string{qemu.InitPath: "/proc/self/exe", "/usr/bin/ha-sidecar": o.program},
		Texts:    map[string]string{filterPath: o.cases},
		// The guest's clock counts instructions, 1 ns each, and skips idle time. So a busy host changes no result,
		// and a timeout costs no waiting.
		Args: []string{"-icount", "shift=0,sleep=off", "-rtc", "clock=vm", "-m", "2048", "-serial", "file:" + filepath.Join(out, observationsFile)},
	})
	if err != nil {
		return nil, err
	}
	defer machine.Kill()
	ctx, cancel := context.WithTimeoutCause(ctx, o.timeout, fmt.Errorf("the guest has not finished within --timeout=%s", o.timeout))
	defer cancel()
	select {
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-machine.Done():
	}
	if machine.ExitCode() != 0 {
		return nil, machine.Err()
	}
	var observed map[string]observation
	content, err := os.ReadFile(filepath.Join(out, observationsFile))
	if err := errors.Join(err, json.Unmarshal(content, &observed)); err != nil {
		return nil, fmt.Errorf("the guest ended without results, see %s: %w", filepath.Join(out, consoleFile), err)
	}
	return observed, nil
}
