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
	// ReasonDeviceOffline: the kernel has given the block device up.
	ReasonDeviceOffline = "DeviceOffline"
	// ReasonDeviceFails: reading from the block device returns errors.
	ReasonDeviceFails = "DeviceFails"
	// ReasonReadOnly: the filesystem has become read-only after an error.
	ReasonReadOnly = "FilesystemReadOnly"
	// ReasonMountBroken: the storage may be well, but what is mounted is of no use any more.
	ReasonMountBroken = "MountBroken"
	// ReasonFilesystemFails: the filesystem returns errors.
	ReasonFilesystemFails = "FilesystemFails"
	// ReasonWriteFails: the write probe returned an error.
	ReasonWriteFails = "WriteFails"
)

func failing(reason, message string) *volume.Condition {
	return &volume.Condition{Kind: volume.Inaccessible, Reason: reason, Message: message}
}

// damaged is the condition of a volume that a new mount would mend.
func damaged(reason, message string) *volume.Condition {
	return &volume.Condition{Kind: volume.Damaged, Reason: reason, Message: message}
}

// check examines a volume at each of its places, and returns the first thing that is wrong.
// It may never return: system calls on storage that fails can hang. responded is called after
// each probe, so that the delays of slow storage do not add up to a timeout.
func (h *host) check(ctx context.Context, handle volume.Handle, places []place, responded func()) *volume.Condition {
	for _, p := range places {
		for _, probe := range []func(place) *volume.Condition{h.checkDevice, checkReadOnly, checkStatfs, checkDirectory, h.checkWrite} {
			if condition := probe(p); condition != nil {
				return condition
			}
			responded()
		}
	}
	return h.askDriver(ctx, handle, places[0])
}

// unknowable reports whether an error says nothing about the volume: the process lacks something,
// or the call does not exist there.
func unknowable(err error) bool {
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

// checkReadOnly finds a filesystem that the kernel has made read-only. Where read-only
// was asked for, the mount itself is so too, and the volume is never reported.
func checkReadOnly(p place) *volume.Condition {
	if p.mount == nil || hasOption(p.mount.Options, "ro") {
		return nil
	}
	// Since Linux 6.13 ext4 goes on showing rw, and adds emergency_ro.
	if hasOption(p.mount.VFSOptions, "emergency_ro") || hasOption(p.mount.VFSOptions, "ro") && writableTypes[p.mount.FSType] {
		return damaged(ReasonReadOnly, "the filesystem has become read-only after an error")
	}
	return nil
}

func hasOption(options, option string) bool {
	return slices.Contains(strings.Split(options, ","), option)
}

// writableTypes are the filesystems that are read-only only if that was asked for, or after an
// error. Others, such as squashfs, always are, and are mounted without asking for it.
var writableTypes = map[string]bool{"ext2": true, "ext3": true, "ext4": true, "xfs": true, "btrfs": true, "f2fs": true}

// checkStatfs asks the filesystem for its size. On a block device that may be answered from
// memory, on a network it needs the server.
func checkStatfs(p place) *volume.Condition {
	if p.mount == nil {
		return nil
	}
	return filesystemCondition(p, unix.Statfs(p.path, &unix.Statfs_t{}))
}

// checkDirectory reads a name in the top directory, which an XFS that was shut down refuses.
func checkDirectory(p place) *volume.Condition {
	if p.mount == nil {
		return nil
	}
	return filesystemCondition(p, readName(p.path))
}

// filesystemCondition is what the result of a call on the filesystem means.
func filesystemCondition(p place, err error) *volume.Condition {
	switch {
	case err == nil, unknowable(err):
		return nil
	case errors.Is(err, unix.ENOTCONN), errors.Is(err, unix.ESTALE), errors.Is(err, unix.ECONNABORTED):
		return damaged(ReasonMountBroken, "the mount is of no use any more: "+kernelError(err))
	case p.mount.Major != 0:
		// The device has not failed just before.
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

// kernelError is the kernel's part of an error alone: equal for all volumes that fail so.
func kernelError(err error) string {
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno.Error()
	}
	return err.Error()
}

// probeFile is what the write probe writes, and removes again: some databases start in an empty
// directory only.
const probeFile = ".ha-sidecar-probe"

// checkWrite writes a few bytes and waits until the storage has them. A full volume is none
// that fails.
func (h *host) checkWrite(p place) *volume.Condition {
	if !h.writeProbe || p.mount == nil || hasOption(p.mount.Options, "ro") || hasOption(p.mount.VFSOptions, "ro") {
		return nil
	}
	err := writeSynced(p.path)
	switch {
	case err == nil, unknowable(err), errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT), errors.Is(err, unix.ELOOP):
		return nil
	case errors.Is(err, unix.EROFS):
		return damaged(ReasonReadOnly, "the filesystem has become read-only after an error")
	}
	return failing(ReasonWriteFails, "writing to the volume fails: "+kernelError(err))
}

// writeSynced writes to what is mounted at path, and not below it if that was unmounted.
func writeSynced(path string) error {
	var mounted, below unix.Stat_t
	if err := errors.Join(unix.Stat(path, &mounted), unix.Stat(filepath.Dir(path), &below)); err != nil || mounted.Dev == below.Dev {
		return err
	}
	// The volume is the user's: a link there must not lead the write elsewhere.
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

// askTimeout bounds a call to the driver: one that hangs is no volume that does.
const askTimeout = 3 * time.Second

// askDriver asks the driver's node plugin. A call that fails says nothing about the volume.
func (h *host) askDriver(ctx context.Context, handle volume.Handle, p place) *volume.Condition {
	if h.asker == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	conditions, err := h.asker.NodeVolumeHealth(ctx, handle, p.path, p.staging)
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

// notResponding is the condition of a volume whose examination has not returned.
func notResponding(timeout fmt.Stringer) *volume.Condition {
	return failing(ReasonNotResponding, fmt.Sprintf("the volume does not respond within %s", timeout))
}
