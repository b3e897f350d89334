package nodemonitor

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// sysfsObject is the directory in sysfs of a volume's block device or, for NFS and FUSE, of its writeback
// state. It outlasts the mounts: a lazy or hanging unmount leaves every mount table first, and writes later.
type sysfsObject struct {
	dir     string
	isBlock bool
	// inode and diskseq distinguish the object from a later one of the same name. A loop device keeps its inode.
	inode   uint64
	diskseq string
}

// objectOf finds the object of a target; false if it has none.
func (h *host) objectOf(t target) (sysfsObject, bool) {
	dir, _ := h.deviceDir(t)
	isBlock := dir != ""
	if !isBlock && t.mount != nil {
		dir = filepath.Join(h.sys, "class/bdi", numberOf(t.mount).String())
	}
	var stat unix.Stat_t
	if unix.Stat(dir, &stat) != nil {
		return sysfsObject{}, false
	}
	return sysfsObject{dir, isBlock, stat.Ino, readLine(filepath.Join(dir, "diskseq"))}, true
}

// gone reports whether the kernel has provably removed the object. The zero object is gone.
func (o sysfsObject) gone() bool {
	var stat unix.Stat_t
	if err := unix.Stat(o.dir, &stat); err != nil {
		return gone(err)
	}
	diskseq := readLine(filepath.Join(o.dir, "diskseq"))
	otherDisk := diskseq != "" && o.diskseq != "" && diskseq != o.diskseq
	return stat.Ino != o.inode || otherDisk
}

// countedTypes are the filesystems whose writeback state is named TYPE-N, which no mount table shows.
var countedTypes = []string{"btrfs", "ceph", "cifs", "smb3", "lustre"}

// kernelLeftover describes how a filesystem or raw device that no process has mounted could still be
// written. mounted has the type of each superblock that is mounted anywhere.
func (h *host) kernelLeftover(f knownFilesystem, mounted map[deviceNumber]string) (string, error) {
	if slices.Contains(countedTypes, f.fsType) {
		if why, err := h.unmountedOfType(f.fsType, mounted); why != "" || err != nil {
			return why, err
		}
	}
	switch dir := f.object.dir; {
	case f.object.gone():
		return "", nil
	case !f.object.isBlock:
		return fmt.Sprintf("the kernel still has the %s filesystem of %s, which may have unwritten data", f.fsType, f.source), nil
	case f.fsType != "" && f.root != "/" && mounted[f.number] != "":
		return "", nil // the volume was a directory of a disk that stays in use
	case h.hasSuperblock(dir):
		return unmountUnfinished(dir), nil
	case mappedImage(dir) != "":
		return stillMapped(dir), nil
	case hasHolders(dir):
		return "another device is built on the volume's device " + filepath.Base(dir), nil
	case h.waitsForStorage(dir), hasRequestsInFlight(dir):
		return writesQueued(dir), nil
	}
	return "", nil
}

// anyKernelLeftover is kernelLeftover for a volume that left the kubelet's directory before this process
// started. Any filesystem without a mount, and any device that waits for its storage, could be the volume's.
func (h *host) anyKernelLeftover(mounted map[deviceNumber]string) (string, error) {
	const unknown = "the monitor started after the volume was unmounted and does not know its device, and "
	inUse := map[string]bool{}
	for number := range mounted {
		inUse[number.String()] = true
	}

	devices, err := glob(h.blockDevices(), "*")
	if err != nil {
		return "", err
	}
	for _, link := range devices {
		// The volume has no mount left, so a device that is mounted is not the volume's.
		dir, err := filepath.EvalSymlinks(link)
		if gone(err) || inUse[filepath.Base(link)] {
			continue
		}

		switch {
		case err != nil:
			return "", fmt.Errorf("finding a block device: %w", err)
		case h.hasSuperblock(dir):
			return unknown + unmountUnfinished(dir), nil
		case !hasHolders(dir) && mappedImage(dir) != "" && !h.known.hasDevice(dir):
			return unknown + stillMapped(dir), nil
		case !hasHolders(dir) && h.waitsForStorage(dir): // a path of a map is judged by the map
			return unknown + writesQueued(dir), nil
		}
	}

	// NFS and FUSE have no device. Their writeback state is named after a device number with the major 0.
	states, err := glob(h.sys, "class/bdi", "*")
	if err != nil {
		return "", err
	}
	for _, state := range states {
		if number := filepath.Base(state); strings.HasPrefix(number, "0:") && !inUse[number] {
			return unknown + "the kernel still has the unmounted NFS or FUSE filesystem " + number, nil
		}
	}

	for _, fsType := range countedTypes {
		if why, err := h.unmountedOfType(fsType, mounted); why != "" || err != nil {
			return unknown + why, err
		}
	}
	return "", nil
}

func unmountUnfinished(dir string) string {
	return "the kernel has not finished unmounting the filesystem on " + filepath.Base(dir)
}

func writesQueued(dir string) string {
	return "writes may still be queued on the device " + filepath.Base(dir)
}

// unmountedOfType compares the number of superblocks of one of countedTypes with the number of mounted ones.
func (h *host) unmountedOfType(fsType string, mounted map[deviceNumber]string) (string, error) {
	states, err := glob(h.sys, "class/bdi", "*")
	if err != nil {
		return "", err
	}
	n := len(slices.DeleteFunc(states, func(state string) bool { return !strings.HasPrefix(filepath.Base(state), fsType+"-") }))
	for _, mountedType := range mounted {
		if mountedType == fsType {
			n--
		}
	}
	if n > 0 {
		return "the kernel has not finished unmounting a " + fsType + " filesystem", nil
	}
	return "", nil
}

// hasSuperblock reports whether the kernel has a filesystem on the device. ext4 leaves sysfs before its
// journal is written.
func (h *host) hasSuperblock(dir string) bool {
	name := filepath.Base(dir)
	journals, _ := filepath.Glob(filepath.Join(h.proc, "fs/jbd2", name+"-*")) // the pattern is valid
	return len(journals) > 0 || slices.ContainsFunc([]string{"ext4", "xfs", "f2fs"}, func(fsType string) bool {
		_, err := os.Lstat(filepath.Join(h.sys, "fs", fsType, name))
		return !gone(err)
	})
}

func hasHolders(dir string) bool {
	holders, _ := os.ReadDir(filepath.Join(dir, "holders")) // a device that is gone has none
	return len(holders) > 0
}

// hasRequestsInFlight reports whether a device has reads or writes that its storage has not answered.
func hasRequestsInFlight(dir string) bool {
	counts := strings.Fields(readLine(filepath.Join(dir, "inflight")))
	return slices.ContainsFunc(counts, func(n string) bool { return n != "0" })
}

// waitsForStorage reports whether a device may hold requests back. Those do not count as in flight.
func (h *host) waitsForStorage(dir string) bool {
	state := h.stateOf(dir)
	return state == deviceQueueing || state == deviceDisconnected
}
