package mountns

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
)

// systemDirs are mounted recursively; they contain no volumes.
var systemDirs = []string{"/dev", "/etc", "/nix", "/proc", "/sys", "/usr"}

// root is the file tree of the calling thread's namespace.
type root struct {
	// own are the devices of the namespace's tmpfs mounts. Nothing is created on any other.
	own []uint64
}

// build moves the calling thread into a new namespace.
func build(spec Spec) error {
	isDir := make([]bool, len(spec.Mounts))
	for i, m := range spec.Mounts {
		// From the kernel's cache: a volume may fail or hang.
		var st unix.Statx_t
		if err := unix.Statx(unix.AT_FDCWD, m.Source, unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st); err != nil {
			return fmt.Errorf("finding %s: %w", m.Source, err)
		}
		isDir[i] = st.Mode&unix.S_IFMT == unix.S_IFDIR
	}
	r, err := newRoot(append([]string{spec.Home}, spec.Visible...))
	if err != nil {
		return err
	}
	// All mount points first, so that no tmpfs is mounted inside a volume.
	for i, m := range spec.Mounts {
		if err := r.ensure(m.Target, isDir[i]); err != nil {
			return err
		}
	}
	if err := errors.Join(r.ensure(filepath.Join("/", spec.Dir), true), os.Chdir(spec.Home)); err != nil {
		return err
	}
	for _, m := range spec.Mounts {
		if err := bind(m); err != nil {
			return err
		}
	}
	if spec.Dir == "" {
		return nil
	}
	return errors.Join(os.MkdirAll(spec.Dir, 0o755), os.Chdir(spec.Dir)) // It may be inside a volume.
}

func newRoot(visible []string) (*root, error) {
	wanted := make([]fs.FileInfo, len(visible))
	for i, dir := range visible {
		wanted[i], _ = os.Stat(dir)
	}
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return nil, fmt.Errorf("unshare: %w", err)
	}
	if err := unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, &unix.MountAttr{Propagation: unix.MS_PRIVATE}); err != nil {
		return nil, fmt.Errorf("making the mounts private: %w", err)
	}
	r := &root{}
	if err := r.mirror("/"); err != nil {
		return nil, err
	}
	for i, dir := range visible {
		if found, _ := os.Stat(dir); wanted[i] == nil || dir == "/" || !filepath.IsAbs(dir) || os.SameFile(found, wanted[i]) {
			continue
		}
		if err := r.ensure(dir, true); err != nil {
			return nil, err
		}
		if err := bind(Mount{Source: dir, Target: dir}); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// ensure makes path exist without changing a directory of the machine.
func (r *root) ensure(path string, isDir bool) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := r.ensure(filepath.Dir(path), true); err != nil {
		return err
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(path))
	if err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Stat(parent, &st); err != nil {
		return fmt.Errorf("finding %s: %w", parent, err)
	}
	if !slices.Contains(r.own, st.Dev) {
		if err := r.mirror(parent); err != nil {
			return err
		}
	}
	return create(path, isDir)
}

func create(path string, isDir bool) error {
	if isDir {
		return os.Mkdir(path, 0o755)
	}
	if err := unix.Mknod(path, unix.S_IFREG|0o644, 0); err != nil {
		return fmt.Errorf("creating %s: %w", path, err)
	}
	return nil
}

// mirror replaces dir by a tmpfs with the same entries, each a bind mount or a link.
func (r *root) mirror(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var restore []func() error
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if target, err := os.Readlink(path); err == nil {
			restore = append(restore, func() error { return os.Symlink(target, path) })
			continue
		}
		// Once the root is replaced, every mount is wanted.
		tree, err := clone(path, dir != "/")
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		defer func() { _ = unix.Close(tree) }()
		restore = append(restore, func() error { return errors.Join(create(path, entry.IsDir()), attach(tree, path)) })
	}
	if err := r.cover(dir); err != nil {
		return fmt.Errorf("mounting a tmpfs at %s: %w", dir, err)
	}
	for _, step := range restore {
		if err := step(); err != nil && !errors.Is(err, fs.ErrNotExist) { // removed meanwhile
			return err
		}
	}
	return nil
}

// cover puts an empty tmpfs at dir. At the root that drops all mounts of the machine.
func (r *root) cover(dir string) error {
	at := dir
	if dir == "/" {
		at = "/proc" // Any directory would do, and this one exists.
	}
	var st unix.Stat_t
	if err := errors.Join(unix.Mount("tmpfs", at, "tmpfs", 0, "mode=755"), unix.Stat(at, &st)); err != nil {
		return err
	}
	r.own = append(r.own, st.Dev)
	if dir != "/" {
		return nil
	}
	if err := errors.Join(unix.Chdir(at), unix.PivotRoot(".", ".")); err != nil {
		return err
	}
	return unix.Unmount(".", unix.MNT_DETACH)
}

// bind brings a path of the machine into the namespace.
func bind(m Mount) error {
	var tree int
	err := onOtherThread(func() (err error) {
		// Without propagation, the mounts below Source would never be unmounted here.
		tree, err = clone(m.Source, m.Propagates())
		return err
	})
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(tree) }()
	attr := unix.MountAttr{Propagation: unix.MS_PRIVATE}
	switch m.Propagation {
	case v1.MountPropagationHostToContainer:
		attr.Propagation = unix.MS_SLAVE
	case v1.MountPropagationBidirectional:
		attr.Propagation = unix.MS_SHARED
	}
	err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, &attr)
	if err == nil && m.ReadOnly {
		err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	}
	if err != nil {
		return fmt.Errorf("setting the mount options of %s: %w", m.Target, err)
	}
	return attach(tree, m.Target)
}

// clone returns a bind mount of path that is not attached anywhere yet.
func clone(path string, recursive bool) (int, error) {
	flags := uint(unix.OPEN_TREE_CLONE | unix.OPEN_TREE_CLOEXEC)
	if recursive || slices.Contains(systemDirs, path) {
		flags |= unix.AT_RECURSIVE
	}
	tree, err := unix.OpenTree(unix.AT_FDCWD, path, flags)
	if err != nil {
		return 0, fmt.Errorf("bind mounting %s: %w", path, err)
	}
	return tree, nil
}

func attach(tree int, path string) error {
	if err := unix.MoveMount(tree, "", unix.AT_FDCWD, path, unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_SYMLINKS); err != nil {
		return fmt.Errorf("mounting at %s: %w", path, err)
	}
	return nil
}
