package nodemonitor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A write that the kernel has handed to TCP outlives a forced unmount. The socket retransmits it, also after it was
// closed, and the server carries it out once the path is back.

// probeTimer is the timer in /proc/net/tcp of a socket that has data and cannot send it.
const probeTimer = 4

// protocolAt names the network filesystem or Ceph daemon that listens on a port. It returns "" for any other port.
func protocolAt(port uint16) string {
	switch {
	case port == 2049:
		return "NFS"
	case port == 445:
		return "SMB"
	case port == 988:
		return "Lustre"
	case port >= 6800 && port <= 7568:
		return "Ceph"
	}
	return ""
}

// addUnsentData names a stuck connection as the leftover of each volume that has no other and may have used it. It comes
// last, because until then the volume's filesystem can queue more.
func (h *host) addUnsentData(leftovers map[volume.Handle]string) (err error) {
	unsentData := sync.OnceValues(h.unsentData)
	for handle, why := range leftovers {
		if why != "" || h.known.isOnlyOnDisks(handle) {
			continue
		}
		if leftovers[handle], err = unsentData(); err != nil {
			return err
		}
	}
	return nil
}

// unsentData describes a connection to a server of storage whose data is stuck, or is empty if there is none. A mount connects
// from the network namespace of its node plugin, so all are read.
func (h *host) unsentData() (string, error) {
	processes, err := h.processes()
	if err != nil {
		return "", err
	}

	seen := map[string]bool{}
	for _, process := range processes {
		namespace, linkErr := os.Readlink(filepath.Join(process, "ns/net"))
		if linkErr == nil && seen[namespace] {
			continue
		}

		for _, table := range []string{"net/tcp", "net/tcp6"} {
			sockets, err := os.ReadFile(filepath.Join(process, table))
			switch {
			case isAny(err, unix.ENOENT, unix.ESRCH): // the process has ended, or IPv6 is switched off
				continue
			case errors.Is(err, fs.ErrPermission):
				return "the monitor may not read the connections of all processes: " + kernelError(err), nil
			case err != nil:
				return "", fmt.Errorf("listing the connections of a process: %w", err)
			}

			seen[namespace] = true
			if protocol := findStuck(string(sockets)); protocol != "" {
				return "one of the node's " + protocol + " connections has unsent data, which may be a write to the volume", nil
			}
		}
	}
	return "", nil
}

// findStuck returns the protocol of the first socket whose server does not take its data. The procfs package leaves out
// the timer and the retransmissions, which tell it from a busy one.
func findStuck(sockets string) (protocol string) {
	for line := range strings.Lines(sockets) {
		var other string
		var port uint16
		var queued, timer, retransmissions uint64
		_, err := fmt.Sscanf(strings.ReplaceAll(line, ":", " "), "%s %s %s %s %x %s %x %s %x %s %x",
			&other, &other, &other, &other, &port, &other, &queued, &other, &timer, &other, &retransmissions)
		if err != nil {
			continue // the heading
		}

		hasData := queued > 1 // a SYN or a FIN counts as one byte
		isStuck := retransmissions > 0 || timer == probeTimer
		if hasData && isStuck && protocolAt(port) != "" {
			return protocolAt(port)
		}
	}
	return ""
}
