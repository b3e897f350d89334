package mounts

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// Bind creates a bind mount.
func Bind(from, to string, readOnly bool) error {
	if err := unix.Mount(from, to, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("bind mounting %s at %s: %w", from, to, err)
	}
	if !readOnly {
		return nil
	}
	// A remount would clear options such as noexec, so it is only for kernels before 5.12.
	err := unix.MountSetattr(unix.AT_FDCWD, to, 0, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	if errors.Is(err, unix.ENOSYS) {
		err = unix.Mount("", to, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "")
	}
	if err != nil {
		return errors.Join(fmt.Errorf("making %s read-only: %w", to, err), Detach(to))
	}
	return nil
}

// Unmount unmounts everything at path, and fails if a mount is busy.
func Unmount(path string) error { return unmountAll(path, 0) }

// Detach lazily unmounts everything at path, including dead and busy mounts. Open files stay open.
func Detach(path string) error { return unmountAll(path, unix.MNT_DETACH) }

// Abort is like Detach, but also fails open files if the filesystem supports that.
func Abort(path string) error { return unmountAll(path, unix.MNT_DETACH|unix.MNT_FORCE) }

// unmountAll reads the table only after an unusual error: with thousands of mounts that is slow.
func unmountAll(path string, flags int) error {
	var err error
	for err == nil {
		err = unix.Unmount(path, flags|unix.UMOUNT_NOFOLLOW)
	}
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
		return nil
	}
	if _, mounted, err := At(path); err != nil || !mounted {
		return err
	}
	return fmt.Errorf("unmounting %s: %w", path, err)
}
