package nodemonitor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Reasons of the conditions that are reported.
const (
	// ReasonNotResponding: a system call on the volume has not returned in time.
	ReasonNotResponding = "NotResponding"
	// ReasonDeviceOffline: the kernel has set the block device offline, or removed it.
	ReasonDeviceOffline = "DeviceOffline"
	// ReasonDeviceFails: reading from the block device returns errors.
	ReasonDeviceFails = "DeviceFails"
	// ReasonReadOnly: the filesystem has become read-only after an error.
	ReasonReadOnly = "FilesystemReadOnly"
	// ReasonMountBroken: the mount is unusable, though the storage may be healthy.
	ReasonMountBroken = "MountBroken"
	// ReasonFilesystemFails: the filesystem returns errors.
	ReasonFilesystemFails = "FilesystemFails"
	// ReasonWriteFails: the write probe returned an error.
	ReasonWriteFails = "WriteFails"
)

func failing(reason, message string) *volume.Condition {
	return &volume.Condition{Kind: volume.Inaccessible, Reason: reason, Message: message}
}

// damaged is the condition of a volume that a remount would fix.
func damaged(reason, message string) *volume.Condition {
	return &volume.Condition{Kind: volume.Damaged, Reason: reason, Message: message}
}

// check probes a volume at each of its targets, and returns the first failure. It may never return,
// because system calls on failing storage can hang. It calls responded after each probe, so that the
// delays of slow storage do not add up to a timeout.
func (h *host) check(ctx context.Context, handle volume.Handle, targets []target, responded func()) *volume.Condition {
	for _, t := range targets {
		for _, probe := range []func(target) *volume.Condition{h.checkDevice, checkReadOnly, checkStatfs, checkDirectory, h.checkWrite} {
			if condition := probe(t); condition != nil {
				return condition
			}
			responded()
		}
	}
	return h.checkDriver(ctx, handle, targets[0])
}

// inconclusive reports whether an error is not the volume's: the process lacks a permission or
// resource, or the call is unsupported.
func inconclusive(err error) bool {
	for _, errno := range []unix.Errno{
		unix.EACCES, unix.EPERM, unix.EMFILE, unix.ENFILE, unix.ENOMEM, unix.EINTR, unix.EINVAL, unix.ENOSYS, unix.EOPNOTSUPP,
		unix.ENOENT, // it was unmounted meanwhile
	} {
		if errors.Is(err, errno) {
			return true
		}
	}
	return false
}

// checkReadOnly detects a filesystem that the kernel has made read-only. A volume that was requested
// read-only has "ro" on the mount itself, and is never reported.
func checkReadOnly(t target) *volume.Condition {
	if t.mount == nil || hasOption(t.mount.Options, "ro") {
		return nil
	}
	// Since Linux 6.13, ext4 keeps rw and adds emergency_ro.
	if hasOption(t.mount.VFSOptions, "emergency_ro") || hasOption(t.mount.VFSOptions, "ro") && writableTypes[t.mount.FSType] {
		return damaged(ReasonReadOnly, "the filesystem has become read-only after an error")
	}
	return nil
}

func hasOption(options, option string) bool {
	return slices.Contains(strings.Split(options, ","), option)
}

// writableTypes are read-only only on request or after an error. Others, such as squashfs, are always
// read-only.
var writableTypes = map[string]bool{"ext2": true, "ext3": true, "ext4": true, "xfs": true, "btrfs": true, "f2fs": true}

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
	case errors.Is(err, unix.ENOTCONN), errors.Is(err, unix.ESTALE), errors.Is(err, unix.ECONNABORTED):
		return damaged(ReasonMountBroken, "the mount is no longer usable: "+kernelError(err))
	case t.mount.Major != 0:
		// checkDevice has just passed, so only the filesystem is broken.
		return damaged(ReasonMountBroken, "the filesystem was shut down: "+kernelError(err))
	default:
		return failing(ReasonFilesystemFails, "the filesystem returns errors: "+kernelError(err))
	}
}

func readName(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	if _, err := dir.Readdirnames(1); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// kernelError returns only the errno text, so that volumes with the same failure share one message.
func kernelError(err error) string {
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno.Error()
	}
	return err.Error()
}

// probeFile is removed after each write probe, because some databases start only in an empty directory.
const probeFile = ".ha-sidecar-probe"

// checkWrite writes and syncs a few bytes. A full volume is not a failure.
func (h *host) checkWrite(t target) *volume.Condition {
	if !h.writeProbe || t.mount == nil || hasOption(t.mount.Options, "ro") || hasOption(t.mount.VFSOptions, "ro") {
		return nil
	}
	err := writeSynced(t.path)
	switch {
	case err == nil, inconclusive(err), errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT), errors.Is(err, unix.ELOOP):
		return nil
	case errors.Is(err, unix.EROFS):
		return damaged(ReasonReadOnly, "the filesystem has become read-only after an error")
	}
	return failing(ReasonWriteFails, "writing to the volume fails: "+kernelError(err))
}

// writeSynced writes to the mount at path, but not to the underlying directory if it was unmounted.
func writeSynced(path string) error {
	var mounted, below unix.Stat_t
	if err := errors.Join(unix.Stat(path, &mounted), unix.Stat(filepath.Dir(path), &below)); err != nil || mounted.Dev == below.Dev {
		return err
	}
	// Users control the volume's content, so never follow a symlink.
	name := filepath.Join(path, probeFile)
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteAt([]byte("written by ha-sidecar node-monitor\n"), 0)
	err = errors.Join(err, file.Sync(), file.Close())
	if removeErr := os.Remove(name); err == nil {
		err = removeErr
	}
	return err
}

// driverTimeout keeps a hung driver from being reported as a hung volume.
const driverTimeout = 3 * time.Second

// checkDriver queries the node plugin. A failed call is not a failure of the volume.
func (h *host) checkDriver(ctx context.Context, handle volume.Handle, t target) *volume.Condition {
	if h.asker == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, driverTimeout)
	defer cancel()
	conditions, err := h.asker.NodeVolumeHealth(ctx, handle, t.path, t.staging)
	if err != nil {
		if !errors.Is(err, volume.ErrNoHealth) {
			klog.FromContext(ctx).V(4).Info("The driver did not report the health of a volume", "volumeHandle", handle, "err", err)
		}
		return nil
	}
	for _, c := range conditions {
		if c.Kind == volume.Inaccessible {
			return &c
		}
	}
	if len(conditions) > 0 {
		return &conditions[0]
	}
	return nil
}

// notResponding is the condition of a volume whose check hangs.
func notResponding(timeout fmt.Stringer) *volume.Condition {
	return failing(ReasonNotResponding, fmt.Sprintf("the volume does not respond within %s", timeout))
}
