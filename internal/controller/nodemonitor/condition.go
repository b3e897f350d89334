package nodemonitor

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Reasons of the conditions that are reported. ReasonNotResponding is a stall, which the leader
// tolerates for longer. All others are errors.
const (
	// ReasonNotResponding: I/O on the volume hangs or is queued, and has not failed.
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

func becameReadOnly() *volume.Condition {
	return damaged(ReasonReadOnly, "the filesystem has become read-only after an error")
}

// notResponding is the condition of a volume whose check hangs.
func notResponding(timeout fmt.Stringer) *volume.Condition {
	return failing(ReasonNotResponding, fmt.Sprintf("the volume does not respond within %s", timeout))
}

func isStall(c *volume.Condition) bool { return c != nil && c.Reason == ReasonNotResponding }

// withStall is the condition of a volume that stalls, and had the error c, if any. The error stays the
// reason, because the writer has seen it. But a remount on this node would no longer help.
func withStall(c, stall *volume.Condition) *volume.Condition {
	switch {
	case c != nil && c.Kind == volume.Inaccessible:
		return c
	case c != nil && c.Kind == volume.Damaged:
		return failing(c.Reason, c.Message)
	}
	return stall
}

// merged is the condition to report when a volume that is reported as old is found to be c. One outage
// shows as different errors in turn, and keeps the first: each change costs a write and an event.
func merged(old, c *volume.Condition) *volume.Condition {
	switch {
	case isStall(c):
		return withStall(old, c)
	case old == nil, isStall(old), old.Kind != c.Kind:
		return c
	case c.Kind == volume.Inaccessible, c.Kind == volume.Damaged, old.Reason == c.Reason:
		return old
	}
	return c
}

// inconclusive reports whether an error is not the volume's: the process lacks a permission or
// resource, or the call is unsupported.
func inconclusive(err error) bool {
	return isAny(err,
		unix.EACCES, unix.EPERM, unix.EMFILE, unix.ENFILE, unix.ENOMEM, unix.EINTR, unix.EINVAL, unix.ENOSYS, unix.EOPNOTSUPP,
		unix.ENOTDIR,            // a container's subPath is a file
		unix.ENOENT, unix.ESRCH, // it was unmounted meanwhile, or the container has ended
	)
}

func isAny(err error, errnos ...unix.Errno) bool {
	for _, errno := range errnos {
		if errors.Is(err, errno) {
			return true
		}
	}
	return false
}

// kernelError returns only the errno text, so that volumes with the same failure share one message.
func kernelError(err error) string {
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno.Error()
	}
	return err.Error()
}
