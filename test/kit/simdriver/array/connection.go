package array

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/loop"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// Connection manages the loop devices on the files of one array. It reads their state from the kernel.
type Connection struct{ path, id string }

// Connect finds the array that is mounted at path.
func Connect(path string) (*Connection, error) {
	path, err := resolve(path)
	if err != nil {
		return nil, err
	}
	top, _, err := mounts.At(path)
	if err != nil {
		return nil, err
	}
	if top.FSType != fsType && top.FSType != guestFSType {
		return nil, fmt.Errorf("no array is mounted at %s: run simdriver array first, and bind its --mount there", path)
	}
	return &Connection{path: path, id: top.Source}, nil
}

// Disk is a volume under one publication.
type Disk struct {
	Volume     string
	Generation uint64
}

// DiskOf returns the disk of a publication.
func DiskOf(publication state.Publication) Disk {
	return Disk{Volume: publication.Volume, Generation: publication.Generation}
}

func (c *Connection) name(disk Disk) string {
	return fmt.Sprintf("%s@%d@%s", disk.Volume, disk.Generation, c.id)
}

// parse is the inverse of name. It returns false for a file of another connection.
func (c *Connection) parse(path string) (Disk, bool) {
	rest, ours := strings.CutSuffix(filepath.Base(path), "@"+c.id)
	volume, number, _ := strings.Cut(rest, "@")
	generation, err := strconv.ParseUint(number, 10, 64)
	return Disk{Volume: volume, Generation: generation}, ours && err == nil
}

// Path is the disk's file.
func (c *Connection) Path(disk Disk) string { return filepath.Join(c.path, c.name(disk)) }

// DiskAt returns the disk behind a device, or false if it is no device of this connection.
func (c *Connection) DiskAt(device string) (Disk, bool) {
	info, _ := loop.Describe(device)
	return c.parse(info.Backing)
}

func (c *Connection) find(match func(Disk) bool) (loop.Devices, error) {
	return loop.Find(func(info loop.Info) bool {
		disk, ours := c.parse(info.Backing)
		return ours && match(disk)
	})
}

// Attached reports whether the disk has a loop device.
func (c *Connection) Attached(disk Disk) (bool, error) {
	devices, err := c.find(func(other Disk) bool { return other == disk })
	devices.Close()
	return len(devices) > 0, err
}

// Attach opens the disk's loop device, with the volume's current size, and attaches one if there is none. A second
// device would be a second page cache, and could corrupt a filesystem that is still in use after its unmount.
func (c *Connection) Attach(publication state.Publication) (loop.Device, error) {
	disk := DiskOf(publication)
	devices, err := c.find(func(other Disk) bool { return other == disk })
	if err != nil {
		return loop.Device{}, err
	}
	if len(devices) > 0 {
		devices[1:].Close()
		if err := devices[0].Resize(c.Path(disk)); err != nil {
			devices[0].Close()
			return loop.Device{}, err
		}
		return devices[0], nil
	}
	flags := os.O_RDONLY
	if publication.Writes() {
		flags = os.O_RDWR
	}
	file, err := os.OpenFile(c.Path(disk), flags, 0)
	if err != nil {
		return loop.Device{}, fmt.Errorf("opening the volume at the array: %w", err)
	}
	defer func() { _ = file.Close() }() // the device has its own reference
	return loop.Attach(file)
}

// Detach detaches the volume's loop devices, of any publication.
func (c *Connection) Detach(volume string) error {
	devices, err := c.find(func(disk Disk) bool { return disk.Volume == volume })
	if err != nil {
		return err
	}
	defer devices.Close()
	return devices.Detach()
}

func (c *Connection) detachAll() error {
	devices, err := c.find(func(Disk) bool { return true })
	if err != nil {
		return err
	}
	defer devices.Close()
	return devices.DetachStacked()
}

// abort fails all I/O and unmounts the array, unless another mount has replaced it.
func (c *Connection) abort() error {
	top, _, err := mounts.At(c.path)
	if err != nil || top.Source != c.id {
		return err
	}
	return mounts.Abort(c.path)
}
