package main

import (
	"context"
	"net"
	"os"
	"strings"
	"time"
)

// The places of a monitor.
const (
	onThisNode    = true
	onAnotherNode = false
)

// firstMonitor returns a monitor in that place that answers, or else all monitors.
//
// A client keeps the address at which its first monitor saw it, and Ceph picks that monitor at random. The driver
// picks the unlucky case every time: CephFS mounts get the pod bridge's address, and the published sample does not.
func firstMonitor(ctx context.Context, place bool) string {
	all, dialer := os.Getenv("MONITORS"), net.Dialer{Timeout: time.Second}
	for monitor := range strings.SplitSeq(all, ",") {
		conn, err := dialer.DialContext(ctx, "tcp", strings.TrimPrefix(monitor, "v2:"))
		if err != nil {
			continue
		}
		_ = conn.Close()
		if local := conn.LocalAddr().(*net.TCPAddr).IP.String() != os.Getenv("POD_IP"); local == place {
			return monitor
		}
	}
	return all
}
