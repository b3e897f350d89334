package rig

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// listConnections prints the open files of each process of a program with the TCP sockets of its network namespace,
// and then the machine's conntrack table.
const listConnections = `for pid in $(pidof %s); do ls -l /proc/$pid/fd; cat /proc/$pid/net/tcp; done; cat /proc/net/nf_conntrack`

// APIServersOf returns the machines to which kube-proxy has sent the open connections of the replica in a pod.
func (e Election) APIServersOf(ctx context.Context, pod *v1.Pod) (machines []string, err error) {
	listing, err := e.rig.Machine(pod.Spec.NodeName).Run(ctx, "busybox", "sh", "-c", fmt.Sprintf(listConnections, e.Program))
	if err != nil {
		return nil, err
	}

	servers := parseAPIServers(listing, pod.Status.PodIP)
	for _, m := range e.rig.Machines {
		if slices.Contains(servers, m.address()) {
			machines = append(machines, m.Name)
		}
	}
	return machines, nil
}

// trackedConnection matches a connection to the Service "kubernetes" in the conntrack table. The source of the replies
// is the endpoint that kube-proxy chose.
var trackedConnection = regexp.MustCompile(`src=(\S+) dst=` + regexp.QuoteMeta(apiServerAddress) + ` sport=(\d+) dport=443 .*?src=(\S+)`)

// parseAPIServers finds the addresses of a program's API servers in the output of listConnections. conntrack alone would
// not do, because the containers of a pod share its address.
func parseAPIServers(listing, podIP string) (servers []string) {
	// serverOf is by the client's address as /proc/net/tcp has it: hexadecimal, with the IP address in host byte order.
	serverOf := map[string]string{}
	for _, match := range trackedConnection.FindAllStringSubmatch(listing, -1) {
		client, err := netip.ParseAddrPort(match[1] + ":" + match[2])
		if err != nil || match[1] != podIP {
			continue
		}

		key := fmt.Sprintf("%08X:%04X", binary.NativeEndian.Uint32(client.Addr().AsSlice()), client.Port())
		serverOf[key] = match[3]
	}

	const localColumn, inodeColumn = 1, 9
	for line := range strings.Lines(listing) {
		fields := strings.Fields(line)
		if len(fields) <= inodeColumn {
			continue
		}

		server, isTracked := serverOf[fields[localColumn]]
		if isTracked && strings.Contains(listing, "socket:["+fields[inodeColumn]+"]") {
			servers = append(servers, server)
		}
	}
	return servers
}
