package nas

import (
	"errors"
	"fmt"
	"io"
	"net"

	"golang.org/x/sys/unix"
)

// fsType is the filesystem type in a node's mount table. FUSE cannot drop the prefix.
const fsType = "fuse.nfs"

// accepted is the server's answer when it serves a mount. Any other answer is the text of an error.
const accepted = "ok"

// Mount runs on a node. It mounts FUSE at target, and hands the device to the Server.
func Mount(source, target string) error {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: nodeSocket})
	if err != nil {
		return fmt.Errorf("connecting to the NAS: %w", err)
	}
	defer func() { _ = conn.Close() }()

	device, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("opening /dev/fuse: %w", err)
	}
	defer func() { _ = unix.Close(device) }()

	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other,max_read=131072", device)
	if err := unix.Mount(source, target, fsType, 0, options); err != nil {
		return fmt.Errorf("mounting FUSE at %s: %w", target, err)
	}

	if err := handOver(conn, device, source+"\n"+target); err != nil {
		return errors.Join(fmt.Errorf("mounting %s: %w", source, err), unix.Unmount(target, unix.MNT_DETACH))
	}
	return nil
}

func handOver(conn *net.UnixConn, device int, request string) error {
	if _, _, err := conn.WriteMsgUnix([]byte(request), unix.UnixRights(device), nil); err != nil {
		return err
	}

	answer, err := io.ReadAll(conn)
	if err == nil && string(answer) != accepted {
		return fmt.Errorf("the NAS answers %q", answer)
	}
	return err
}

// takeOver is the server's side of handOver.
func takeOver(conn *net.UnixConn) (device int, request string, err error) {
	text, control := make([]byte, 2*unix.PathMax), make([]byte, unix.CmsgSpace(4))
	textLength, controlLength, _, _, err := conn.ReadMsgUnix(text, control)
	if err != nil {
		return 0, "", err
	}

	messages, err := unix.ParseSocketControlMessage(control[:controlLength])
	if err != nil || len(messages) != 1 {
		return 0, "", errors.Join(errors.New("the request has no device"), err)
	}
	devices, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return 0, "", err
	}
	return devices[0], string(text[:textLength]), nil
}
