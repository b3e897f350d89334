package nodemonitor

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// checkDevice reads from a volume's block device with O_DIRECT: the page cache keeps answering for a
// device that is gone.
func (h *host) checkDevice(t target) *volume.Condition {
	dir, _ := h.deviceDir(t)
	if dir == "" {
		return nil
	}
	return readCondition(t, h.readSector(dir))
}

// readCondition converts the error of a read from the block device.
func readCondition(t target, err error) *volume.Condition {
	// Another host's persistent reservation is normal for a standby on a raw volume.
	standsBy := t.mount == nil && errors.Is(err, errReservationConflict)
	if err == nil || standsBy {
		return nil
	}
	return failing(ReasonDeviceFails, "reading from the block device fails: "+kernelError(err))
}

// deviceDir returns the sysfs directory of a volume's block device, or "" if it has none.
func (h *host) deviceDir(t target) (dir string, vanished bool) {
	number, ok := h.deviceOf(t)
	if !ok {
		return "", false
	}
	link, err := os.Readlink(filepath.Join(h.blockDevices(), number.String()))
	if err != nil {
		return "", errors.Is(err, os.ErrNotExist) && exists(h.blockDevices())
	}
	return filepath.Join(h.blockDevices(), link), false
}

// blockDevices has a link to each block device, named by its number.
func (h *host) blockDevices() string { return filepath.Join(h.sys, "dev/block") }

// deviceNumber names a block device or, in the mount table, a superblock.
type deviceNumber struct{ major, minor uint32 }

func (n deviceNumber) String() string { return fmt.Sprintf("%d:%d", n.major, n.minor) }

func numberOf(m *mountinfo.Info) deviceNumber { return deviceNumber{uint32(m.Major), uint32(m.Minor)} }

// onDevice reports whether the mount's number is that of a block device. Lustre makes up a number, but
// its source is no path.
func onDevice(m *mountinfo.Info) bool { return m.Major != 0 && filepath.IsAbs(m.Source) }

// deviceOf finds the block device of a volume; false for a network filesystem.
func (h *host) deviceOf(t target) (deviceNumber, bool) {
	if t.mount != nil && onDevice(t.mount) {
		return numberOf(t.mount), true
	}
	path := t.path
	if t.mount != nil {
		// btrfs uses an anonymous device number, but its source names the device.
		path = t.mount.Source
		if !strings.HasPrefix(path, "/dev/") {
			return deviceNumber{}, false
		}
		path = filepath.Join(h.dev, strings.TrimPrefix(path, "/dev/"))
	}
	var stat unix.Stat_t
	if err := unix.Stat(path, &stat); err != nil || stat.Mode&unix.S_IFMT != unix.S_IFBLK {
		return deviceNumber{}, false
	}
	return deviceFileNumber(&stat), true
}

func deviceFileNumber(stat *unix.Stat_t) deviceNumber {
	number := uint64(stat.Rdev) //nolint:unconvert // an int32 on macOS
	return deviceNumber{unix.Major(number), unix.Minor(number)}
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
func (h *host) readSector(dir string) error {
	file, err := os.OpenFile(filepath.Join(h.dev, deviceName(dir)), os.O_RDONLY|openDirect|unix.O_NONBLOCK, 0)
	if err != nil {
		if isAny(err, unix.ENXIO, unix.ENODEV, unix.EIO) {
			return err
		}
		return nil
	}
	defer func() { _ = file.Close() }()
	var stat unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &stat); err != nil || deviceFileNumber(&stat).String() != readLine(filepath.Join(dir, "dev")) {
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
