package nodemonitor

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
	"k8s.io/apimachinery/pkg/util/sets"
)

// Ceph's monitors listen on these ports, for the two versions of its protocol.
const cephPortV1, cephPortV2 = 6789, 3300

// rbdClients returns the addresses at which Ceph sees the kernel's RBD devices. Behind NAT, no interface has them.
func (h *host) rbdClients() (clients []string) {
	files, _ := filepath.Glob(filepath.Join(h.sys, "bus/rbd/devices/*/client_addr")) // the pattern is valid
	for _, file := range files {
		endpoint, _, _ := strings.Cut(readLine(file), "/") // ADDRESS:PORT/NONCE
		if client, err := netip.ParseAddrPort(endpoint); err == nil && !client.Addr().IsUnspecified() {
			clients = append(clients, client.Addr().String())
		}
	}
	slices.Sort(clients)
	return slices.Compact(clients)
}

// findCephSources returns the local addresses of all connections to Ceph's monitors that this process has seen. A
// client is known by the address of its first connection, even after it has changed to another monitor.
//
// IPVS connects to a Service from that Service's own address and then translates it, so services are left out.
func (h *host) findCephSources(services []netip.Prefix) ([]string, error) {
	if !h.known.contains(func(f *knownFilesystem) bool { return f.remote.isCeph }) {
		return h.cephSources, nil // the list of all connections is costly on a busy node
	}
	connections, err := readConnections(filepath.Join(h.proc, "1"))
	if err != nil {
		return nil, fmt.Errorf("listing the node's connections: %w", err)
	}
	for _, c := range connections {
		local, _ := netip.AddrFromSlice(c.LocalAddr)
		local = local.Unmap()
		toMonitor := c.RemPort == cephPortV1 || c.RemPort == cephPortV2
		ofService := slices.ContainsFunc(services, func(service netip.Prefix) bool { return service.Addr() == local })
		if toMonitor && c.St == tcpEstablished && !local.IsLoopback() && !ofService {
			h.cephSources = sets.List(sets.New(h.cephSources...).Insert(local.String()))
		}
	}
	return h.cephSources, nil
}

// readConnections lists the TCP sockets in the network namespace of a process, given its directory in /proc.
func readConnections(process string) (procfs.NetTCP, error) {
	fs, err := procfs.NewFS(process)
	if err != nil {
		return nil, err
	}
	//nolint:staticcheck // Its replacement, netlink, needs a kernel module that not every node has.
	v4, err := fs.NetTCP()
	if err != nil {
		return nil, err
	}
	v6, err := fs.NetTCP6() //nolint:staticcheck // The same holds here.
	if gone(err) {
		return v4, nil // IPv6 is switched off
	}
	return append(v4, v6...), err
}

// mappedImage names the RBD or NBD device that a block device is, or is built on. It returns "" if there is none.
//
// A process may have such a device open without any mount, and writes to it again once the fence is lifted.
func mappedImage(dir string) string {
	switch name := filepath.Base(dir); {
	case dir == "":
		return ""
	case strings.HasPrefix(name, "rbd"), strings.HasPrefix(name, "nbd") && exists(filepath.Join(dir, "pid")):
		return name
	}
	below, _ := filepath.Glob(filepath.Join(dir, "slaves", "*")) // the pattern is valid
	for _, device := range below {
		if name := mappedImage(device); name != "" {
			return name
		}
	}
	return ""
}

func stillMapped(dir string) string {
	return "the device " + mappedImage(dir) + " is still mapped, and a process may have it open"
}
