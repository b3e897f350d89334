package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	loopMajor = 7
	// loopDevices is how many loop devices a node has files for. All nodes and tests of the machine share the numbers.
	loopDevices = 256
)

// addDevices gives the node a /dev of its own, with the machine's devices. It has to be writable, because runc creates
// /dev/termination-log there for a container that mounts /dev. That file must not appear on the machine.
func (r rootFilesystem) addDevices(bootParameters) error {
	if err := r.mount("tmpfs", "/dev", 0, "mode=755"); err != nil {
		return err
	}

	if err := filepath.WalkDir("/dev", r.copyDevice); err != nil {
		return fmt.Errorf("copying the machine's devices: %w", err)
	}
	return r.addLoopDevices()
}

// copyDevice is the fs.WalkDirFunc that copies the directories, links and device files of /dev.
func (r rootFilesystem) copyDevice(path string, entry fs.DirEntry, err error) error {
	switch {
	case err != nil:
	case path == "/dev/pts", path == "/dev/shm":
		// The node mounts its own.
		return fs.SkipDir
	case entry.IsDir():
		err = os.MkdirAll(r.path(path), 0o755)
	case entry.Type() == fs.ModeSymlink:
		err = r.copyLink(path)
	case entry.Type()&fs.ModeDevice != 0:
		err = r.copyDeviceFile(path)
	}

	// udev adds and removes links whenever another node's loop device changes.
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (r rootFilesystem) copyLink(path string) error {
	target, err := os.Readlink(path)
	if err != nil {
		return err
	}
	return os.Symlink(target, r.path(path))
}

func (r rootFilesystem) copyDeviceFile(path string) error {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	return r.makeDeviceFile(path, st.Mode, st.Rdev)
}

// addLoopDevices adds the files of loop devices that do not exist yet. The kernel would create those only in the
// machine's /dev.
func (r rootFilesystem) addLoopDevices() error {
	// Each device is followed by the numbers of its partitions. The file is missing while the module is not loaded.
	setting, _ := os.ReadFile("/sys/module/loop/parameters/max_part")
	partitions, _ := strconv.Atoi(strings.TrimSpace(string(setting)))

	for i := range loopDevices {
		number := unix.Mkdev(loopMajor, uint32(i*(partitions+1)))
		if err := r.makeDeviceFile(fmt.Sprintf("/dev/loop%d", i), unix.S_IFBLK|0o660, number); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

func (r rootFilesystem) makeDeviceFile(path string, mode uint32, number uint64) error {
	if err := unix.Mknod(r.path(path), mode, int(number)); err != nil {
		return fmt.Errorf("making %s: %w", path, err)
	}

	// The umask would keep other users from writing to /dev/null.
	return os.Chmod(r.path(path), fs.FileMode(mode).Perm())
}
