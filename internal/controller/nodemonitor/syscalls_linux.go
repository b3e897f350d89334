package nodemonitor

import (
	"fmt"
	"os"
	"unsafe"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

const (
	openDirect             = unix.O_DIRECT
	openUnnamed            = unix.O_TMPFILE
	errReservationConflict = unix.EBADE
)

var parseMounts = mountinfo.GetMountsFromReader

// statUncached makes a network filesystem ask its server about path.
func statUncached(path string) error {
	return unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_FORCE_SYNC, unix.STATX_MODE, &unix.Statx_t{})
}

// readMapTable returns the parameters of a device-mapper device's first target, as "dmsetup table" does.
// sysfs does not show them. It needs a privileged container.
func readMapTable(uuid string) (string, error) {
	control, err := os.Open("/dev/mapper/control")
	if err != nil {
		return "", err
	}
	defer func() { _ = control.Close() }()
	var request struct {
		unix.DmIoctl
		target     unix.DmTargetSpec
		parameters [16 << 10]byte
	}
	request.Version[0] = unix.DM_VERSION_MAJOR
	request.Data_size, request.Data_start = uint32(unsafe.Sizeof(request)), unix.SizeofDmIoctl
	request.Flags = unix.DM_STATUS_TABLE_FLAG | unix.DM_NOFLUSH_FLAG
	copy(request.Uuid[:len(request.Uuid)-1], uuid)
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, control.Fd(), unix.DM_TABLE_STATUS, uintptr(unsafe.Pointer(&request))) //nolint:gosec // x/sys has no wrapper
	if errno != 0 {
		return "", fmt.Errorf("reading the table of %s: %w", uuid, errno)
	}
	if request.Flags&unix.DM_BUFFER_FULL_FLAG != 0 {
		return "", fmt.Errorf("the table of %s is too long", uuid)
	}
	return unix.ByteSliceToString(request.parameters[:]), nil
}
