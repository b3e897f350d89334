package nodemonitor

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moby/sys/mountinfo"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A write that the kernel has handed to TCP outlives a forced unmount. The socket retransmits it, also after it was
// closed, and the server carries it out once the path is back.

// probeTimer is the timer in /proc/net/tcp of a socket that has data and cannot send it.
const probeTimer = 4

// addUnsentData names a stuck connection as the leftover of each volume that has no other and may have used it. It comes
// last, because until then the volume's filesystem can queue more.
func (h *host) addUnsentData(leftovers map[volume.Handle]string) error {
	stuckPeers := sync.OnceValues(h.stuckPeers)
	for handle, why := range leftovers {
		if why != "" || h.known.isOnlyOnDisks(handle) {
			continue
		}

		peers, err := stuckPeers()
		if errors.Is(err, fs.ErrPermission) {
			leftovers[handle] = "the monitor may not read the connections of all processes: " + kernelError(err)
			continue
		}
		if err != nil {
			return err
		}

		// With pNFS, trunking or a proxy, a share also writes to addresses that its mount does not name.
		servers := h.known.serversOf(handle)
		mayBeUsed := func(peer netip.AddrPort) bool {
			return slices.Contains(servers, peer.Addr()) || isStoragePort(peer.Port())
		}
		if i := slices.IndexFunc(peers, mayBeUsed); i >= 0 {
			leftovers[handle] = fmt.Sprintf("the node's connection to %s has unsent data, which may be a write to the volume", peers[i])
		}
	}
	return nil
}

// isStoragePort reports whether NFS, SMB, Lustre or a daemon of Ceph listens on the port by default.
func isStoragePort(port uint16) bool {
	const nfs, smb, lustre, firstOfCeph, lastOfCeph = 2049, 445, 988, 6800, 7568
	return port == nfs || port == smb || port == lustre || port >= firstOfCeph && port <= lastOfCeph
}

// serverOf returns the address from which an NFS or SMB share is mounted, and the zero address for any other mount.
func serverOf(m *mountinfo.Info) netip.Addr {
	for option := range strings.SplitSeq(m.VFSOptions, ",") {
		if text, found := strings.CutPrefix(option, "addr="); found {
			server, _ := netip.ParseAddr(text)
			return server.WithZone("").Unmap()
		}
	}
	return netip.Addr{}
}

// stuckPeers lists the peers that do not take a socket's data, sorted. A mount connects from the network namespace of
// its node plugin, so all are read.
func (h *host) stuckPeers() ([]netip.AddrPort, error) {
	processes, err := h.processes()
	if err != nil {
		return nil, err
	}

	var peers []netip.AddrPort
	seen := map[string]bool{}
	for _, process := range processes {
		namespace, linkErr := os.Readlink(filepath.Join(process, "ns/net"))
		if linkErr == nil && seen[namespace] {
			continue
		}

		// If the process ends meanwhile, the last table is missing, and another process shows the namespace.
		for _, table := range []string{"net/tcp6", "net/tcp"} {
			sockets, err := os.ReadFile(filepath.Join(process, table))
			seen[namespace] = err == nil
			if gone(err) {
				continue // the process has ended, or IPv6 is switched off
			}
			if err != nil {
				return nil, fmt.Errorf("listing the connections of a process: %w", err)
			}
			peers = append(peers, findStuck(string(sockets))...)
		}
	}
	slices.SortFunc(peers, netip.AddrPort.Compare)
	return peers, nil
}

// findStuck returns the peers of the stuck sockets in a table. The procfs package leaves out the timer and the
// retransmissions, which tell them from busy ones.
func findStuck(sockets string) (peers []netip.AddrPort) {
	for line := range strings.Lines(sockets) {
		var other string
		var address []byte
		var port uint16
		var queued, timer, retransmissions uint64
		_, err := fmt.Sscanf(strings.ReplaceAll(line, ":", " "), "%s %s %s %x %x %s %x %s %x %s %x",
			&other, &other, &other, &address, &port, &other, &queued, &other, &timer, &other, &retransmissions)
		if err != nil {
			continue // the heading
		}

		hasData := queued > 1 // a SYN or a FIN counts as one byte
		isStuck := retransmissions > 0 || timer == probeTimer
		if hasData && isStuck {
			peers = append(peers, netip.AddrPortFrom(addressOfWords(address), port))
		}
	}
	return peers
}

// addressOfWords decodes an address that the kernel has printed as 32-bit numbers.
func addressOfWords(words []byte) netip.Addr {
	var octets []byte
	for word := range slices.Chunk(words, 4) {
		octets = binary.NativeEndian.AppendUint32(octets, binary.BigEndian.Uint32(word))
	}
	address, _ := netip.AddrFromSlice(octets)
	return address.Unmap()
}
