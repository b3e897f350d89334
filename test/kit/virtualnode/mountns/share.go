package mountns

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// boundFile is in a directory that Share has mounted on itself, for Release in a later process.
const boundFile = "bind-mounted"

// sharing keeps two pods from mounting one directory twice.
var sharing sync.Mutex

// Within reports whether path is dir or below it.
func Within(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}

// Share lets mounts below source propagate. If source is not on a shared mount, Share makes one
// of the directory own, until Release. It changes no mount outside own.
func Share(source, own string) error {
	sharing.Lock()
	defer sharing.Unlock()
	source, sourceErr := filepath.EvalSymlinks(source)
	own, ownErr := filepath.EvalSymlinks(own)
	table, err := mountinfo.GetMounts(nil)
	if err := errors.Join(sourceErr, ownErr, err); err != nil {
		return fmt.Errorf("preparing mountPropagation: %w", err)
	}
	switch at := mountOf(source, table); {
	case strings.Contains(at.Optional, "shared:"):
		return nil
	case !Within(source, own):
		return fmt.Errorf("mountPropagation needs %s on a shared mount: run mount --make-shared %s", source, at.Mountpoint)
	}
	if at := mountOf(own, table); at.Mountpoint != own && !strings.Contains(at.Optional, "shared:") {
		if err := bindOnItself(own, at, table); err != nil {
			return fmt.Errorf("mounting %s on itself: %w", own, err)
		}
	}
	if err := unix.Mount("", own, "", unix.MS_SHARED|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("making %s a shared mount: %w", own, err)
	}
	return nil
}

func mountOf(path string, table []*mountinfo.Info) *mountinfo.Info {
	top := &mountinfo.Info{}
	for _, m := range table {
		if Within(path, m.Mountpoint) && len(m.Mountpoint) >= len(top.Mountpoint) {
			top = m
		}
	}
	return top
}

func bindOnItself(dir string, parent *mountinfo.Info, table []*mountinfo.Info) error {
	covered, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer func() { _ = covered.Close() }()
	if err := os.WriteFile(filepath.Join(dir, boundFile), nil, 0o644); err != nil {
		return err
	}
	if err := unix.Mount(dir, dir, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return err
	}
	// Volumes that were mounted already are there twice now, and their driver reaches only the copy.
	for _, m := range table {
		if rest, below := strings.CutPrefix(m.Mountpoint, dir+"/"); below && m.Parent == parent.ID {
			_ = unix.Unmount(fmt.Sprintf("/proc/self/fd/%d/%s", covered.Fd(), rest), unix.MNT_DETACH) // It may be gone.
		}
	}
	return nil
}

// Release removes the mount that Share has made of own, if any, with all mounts below it.
func Release(own string) error {
	err := os.Remove(filepath.Join(own, boundFile))
	if err == nil {
		err = unix.Unmount(own, unix.MNT_DETACH)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("unmounting %s: %w", own, err)
	}
	return nil
}
