package nodemonitor

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// checkOptions detects the failures that the mount table shows. A volume that was requested read-only has
// "ro" on the pod's mount or on the driver's, and is not reported for being read-only.
func checkOptions(t target) *volume.Condition {
	if t.mount == nil {
		return nil // a raw block volume has no mount
	}
	if hasOption(t.mount.VFSOptions, "shutdown") {
		return damaged(ReasonMountBroken, "the filesystem was shut down")
	}
	if hasOption(t.mount.Options, "ro") {
		return nil // the pod has asked for a read-only mount
	}

	// After an error, the kernel makes the whole filesystem "ro". Since Linux 6.15, ext4 shows "emergency_ro" instead.
	remountedReadOnly := hasOption(t.mount.VFSOptions, "ro") && writableTypes[t.mount.FSType] && !t.stagedReadOnly
	if remountedReadOnly || hasOption(t.mount.VFSOptions, "emergency_ro") {
		return becameReadOnly()
	}
	return nil
}

func hasOption(options, option string) bool {
	return slices.Contains(strings.Split(options, ","), option)
}

// writableTypes are read-only only on request or after an error. Others, such as squashfs, are always
// read-only.
var writableTypes = map[string]bool{"ext2": true, "ext3": true, "ext4": true, "xfs": true, "btrfs": true, "f2fs": true}

// writable reports whether the mount table allows writes to the target.
func (t target) writable() bool {
	return t.mount != nil && !hasOption(t.mount.Options, "ro") && !hasOption(t.mount.VFSOptions, "ro")
}

// absentAttribute is an extended attribute that no directory has.
const absentAttribute = "user.ha-sidecar.absent"

// checkExt4 detects a dead ext4 that the mount table shows as plain rw, as Linux 6.12 to 6.14 and some
// older stable kernels do. statfs and readdir still succeed there. Neither call changes the volume.
func (h *host) checkExt4(t target) *volume.Condition {
	if t.mount == nil || !slices.Contains([]string{"ext2", "ext3", "ext4"}, t.mount.FSType) {
		return nil
	}
	// On 6.12 an error shuts the filesystem down.
	if _, err := unix.Getxattr(t.path, absentAttribute, nil); errors.Is(err, unix.EIO) {
		return filesystemCondition(t, err)
	}
	// On 6.1 an error only aborts the journal, so it takes a call that starts a transaction. That call waits
	// while a snapshot freezes the filesystem, so it is made only after an error.
	dir, _ := h.deviceDir(t)
	if !t.writable() || readLine(filepath.Join(h.sys, "fs/ext4", filepath.Base(dir), "errors_count")) == "0" {
		return nil
	}
	if err := unix.Removexattr(t.path, absentAttribute); isAny(err, unix.EROFS, unix.EIO) {
		return becameReadOnly()
	}
	return nil
}

// checkCeph detects a CephFS client that the cluster has evicted, which answers EACCES. Unlike the other
// probes, statx needs no permission on the directory, so the error cannot mean that one is missing.
func checkCeph(t target) *volume.Condition {
	if t.mount == nil || t.mount.FSType != "ceph" {
		return nil
	}
	err := statUncached(t.path)
	if errors.Is(err, unix.EACCES) && !t.inContainer { // there, /proc may have refused
		return damaged(ReasonMountBroken, "Ceph has evicted the mount's client: "+kernelError(err))
	}
	return filesystemCondition(t, err)
}

// checkStatfs calls statfs. A local filesystem may answer from memory, but a network filesystem needs
// its server.
func checkStatfs(t target) *volume.Condition {
	if t.mount == nil {
		return nil
	}
	return filesystemCondition(t, unix.Statfs(t.path, &unix.Statfs_t{}))
}

// checkDirectory reads the top directory, which fails on an XFS that has shut down.
func checkDirectory(t target) *volume.Condition {
	if t.mount == nil {
		return nil
	}
	return filesystemCondition(t, readName(t.path))
}

// filesystemCondition converts the error of a filesystem call.
func filesystemCondition(t target, err error) *volume.Condition {
	switch {
	case err == nil, inconclusive(err):
		return nil
	case isAny(err, unix.ENOTCONN, unix.ESTALE, unix.ECONNABORTED):
		return damaged(ReasonMountBroken, "the mount is no longer usable: "+kernelError(err))
	case onDevice(t.mount):
		// checkDevice has just passed, so only the filesystem is broken.
		return damaged(ReasonMountBroken, "the filesystem was shut down: "+kernelError(err))
	default:
		return failing(ReasonFilesystemFails, "the filesystem returns errors: "+kernelError(err))
	}
}

func readName(path string) error {
	dir, err := openDirectory(path)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	if _, err := dir.Readdirnames(1); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// openDirectory opens nothing else: a container's subPath may be a FIFO or a device.
func openDirectory(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
}
