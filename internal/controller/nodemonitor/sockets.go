package nodemonitor

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// These are values in /proc/net/tcp.
const (
	tcpEstablished = 1
	// tcpFinWait1 is the state of a connection that only this end has closed.
	tcpFinWait1 = 4
	// probeTimer runs for a socket that has data and cannot send it.
	probeTimer = 4
	// initialTimeout is the timeout for a retransmission before the first answer, in hundredths of a second.
	initialTimeout = 100
)

// stuckPeers lists the peers that do not take a socket's data, sorted. A mount connects from the network namespace of
// its node plugin, so all are read.
func (h *host) stuckPeers() ([]netip.AddrPort, error) {
	processes, err := h.processes()
	if err != nil {
		return nil, err
	}

	// A table is costly to read. Its inode is the same in all processes of a namespace, and unlike ns/net needs no capability.
	seen := map[uint64]bool{}
	var peers []netip.AddrPort
	for _, process := range processes {
		for _, name := range []string{"net/tcp", "net/tcp6"} {
			table := filepath.Join(process, name)
			var stat unix.Stat_t
			if unix.Stat(table, &stat) == nil && seen[stat.Ino] {
				continue
			}

			sockets, err := os.ReadFile(table)
			if gone(err) {
				continue // the process has ended, or IPv6 is switched off
			}
			if err != nil {
				return nil, fmt.Errorf("listing the connections of a process: %w", err)
			}

			seen[stat.Ino] = true
			peers = append(peers, findStuck(string(sockets))...)
		}
	}
	slices.SortFunc(peers, netip.AddrPort.Compare)
	return peers, nil
}

// findStuck returns the peers of the stuck sockets in a table. The procfs package leaves out the timers and the
// retransmissions, which tell them from busy ones.
func findStuck(sockets string) (peers []netip.AddrPort) {
	for line := range strings.Lines(sockets) {
		var other string
		var address []byte
		var port uint16
		var state, queued, timer, retransmissions, timeout uint64
		_, err := fmt.Sscanf(strings.ReplaceAll(line, ":", " "), "%s %s %s %x %x %x %x %s %x %s %x %s %s %s %s %s %d",
			&other, &other, &other, &address, &port, &state, &queued, &other, &timer, &other, &retransmissions,
			&other, &other, &other, &other, &other, &timeout)
		if err != nil {
			continue // the heading, or the short line of a connection that has no queue
		}

		hasData := queued > 1 // a SYN or a FIN counts as one byte
		// Retransmissions into a window that has shrunk are not counted, but they double the timeout.
		isWaiting := retransmissions > 0 || timer == probeTimer || timeout > initialTimeout
		// What a closed socket has is old, however well it drains, while an open one may be busy for another mount. In the
		// other states the server has closed its end and reads no more, and the socket can stay for good.
		isStuck := state == tcpFinWait1 || state == tcpEstablished && isWaiting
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
