package virtualnode

import (
	"errors"
	"net"

	"golang.org/x/sys/unix"
)

// dropPackets makes new connections to a port time out, or lets them in again. A port that merely does not accept them
// would look like a frozen kubelet, because the kernel completes the handshake. A socket filter needs no privileges.
func dropPackets(port *net.TCPListener, drop bool) error {
	socket, err := port.SyscallConn()
	if err != nil {
		return err
	}

	var filterErr error
	err = socket.Control(func(fd uintptr) {
		if !drop {
			filterErr = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0)
			return
		}

		keepNoBytes := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}
		filterErr = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &keepNoBytes})
	})
	return errors.Join(err, filterErr)
}
