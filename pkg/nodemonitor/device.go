package nodemonitor

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// checkDevice checks the state of a volume's block device, and reads from it with O_DIRECT: the page
// cache keeps answering for a device that is gone.
func (h *host) checkDevice(t target) *volume.Condition {
	number, ok := h.deviceOf(t)
	if !ok {
		return nil
	}
	devices := filepath.Join(h.sys, "dev/block")
	link, err := os.Readlink(filepath.Join(devices, number.String()))
	dir := filepath.Join(devices, link)
	switch {
	case errors.Is(err, os.ErrNotExist) && exists(devices):
		return failing(ReasonDeviceOffline, "the block device has vanished")
	case err != nil:
		return nil
	case offline(dir):
		return failing(ReasonDeviceOffline, "the block device is offline")
	}
	if err := h.readSector(dir, number); err != nil {
		return failing(ReasonDeviceFails, "reading from the block device fails: "+kernelError(err))
	}
	return nil
}

// deviceNumber names a block device.
type deviceNumber struct{ major, minor uint32 }

func (n deviceNumber) String() string { return fmt.Sprintf("%d:%d", n.major, n.minor) }

// deviceOf finds the block device of a volume; false for a network filesystem.
func (h *host) deviceOf(t target) (deviceNumber, bool) {
	if t.mount != nil && t.mount.Major != 0 {
		return deviceNumber{uint32(t.mount.Major), uint32(t.mount.Minor)}, true
	}
	path := t.path
	if t.mount != nil {
		// btrfs uses an anonymous device number, but its source names the device.
		if path = t.mount.Source; !strings.HasPrefix(path, "/dev/") {
			return deviceNumber{}, false
		}
		path = filepath.Join(h.dev, strings.TrimPrefix(path, "/dev/"))
	}
	var stat unix.Stat_t
	if err := unix.Stat(path, &stat); err != nil || stat.Mode&unix.S_IFMT != unix.S_IFBLK {
		return deviceNumber{}, false
	}
	return deviceNumber{unix.Major(stat.Rdev), unix.Minor(stat.Rdev)}, true
}

// offline reports whether a device is offline, or all its members are (multipath, mirrors). If only
// some are, the read decides.
func offline(dir string) bool {
	if exists(filepath.Join(dir, "partition")) {
		dir = filepath.Dir(dir)
	}
	// sd: running, blocked, offline, transport-offline; nvme: live, connecting, dead.
	switch readLine(filepath.Join(dir, "device/state")) {
	case "offline", "transport-offline", "dead", "deleting", "deleted", "cancel":
		return true
	}
	parts, err := filepath.Glob(filepath.Join(dir, "slaves/*"))
	if err != nil || len(parts) == 0 {
		return false
	}
	return !slices.ContainsFunc(parts, func(part string) bool {
		target, err := filepath.EvalSymlinks(part)
		return err != nil || !offline(target)
	})
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func readLine(path string) string {
	content, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(content))
}

// sectorSize is at least that of any device.
const sectorSize = 4096

// sectors are buffers for direct reads, which must be aligned: Go's heap aligns an object of this
// size to its size.
var sectors = sync.Pool{New: func() any { return new([sectorSize]byte) }}

// readSector reads the first sector of a device. It returns nil if the process has no access to the
// device file.
func (h *host) readSector(dir string, number deviceNumber) error {
	file, err := os.OpenFile(filepath.Join(h.dev, deviceName(dir)), os.O_RDONLY|unix.O_DIRECT|unix.O_NONBLOCK, 0)
	if err != nil {
		if errors.Is(err, unix.ENXIO) || errors.Is(err, unix.ENODEV) || errors.Is(err, unix.EIO) {
			return err
		}
		return nil
	}
	defer func() { _ = file.Close() }()
	var stat unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &stat); err != nil || unix.Major(stat.Rdev) != number.major || unix.Minor(stat.Rdev) != number.minor {
		return nil // another device has the name by now
	}
	buffer, _ := sectors.Get().(*[sectorSize]byte)
	defer sectors.Put(buffer)
	for range 2 { // The kernel first returns the error of an earlier write, once.
		if _, err = unix.Pread(int(file.Fd()), buffer[:], 0); err == nil || inconclusive(err) {
			return nil
		}
	}
	return err
}

// deviceName is the name of a device below /dev.
func deviceName(dir string) string {
	file, err := os.Open(filepath.Join(dir, "uevent"))
	if err != nil {
		return filepath.Base(dir)
	}
	defer func() { _ = file.Close() }()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		if name, ok := strings.CutPrefix(lines.Text(), "DEVNAME="); ok {
			return name
		}
	}
	return filepath.Base(dir)
}
