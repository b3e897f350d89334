package rig

import (
	"slices"
	"testing"
)

func TestOnlyTheProgramsOwnConnectionsCount(t *testing.T) {
	// Socket 501 belongs to another container of the pod, and 503 to the same program in another pod.
	const listing = `lrwx------ 1 0 0 64 Jan  3 08:00 7 -> socket:[502]
lrwx------ 1 0 0 64 Jan  3 08:00 7 -> socket:[503]
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 05014E0A:9C41 0100600A:01BB 01 00000000:00000000 02:00000A00 00000000     0        0 501 2
   1: 05014E0A:9C42 0100600A:01BB 01 00000000:00000000 02:00000A00 00000000     0        0 502 2
   0: 06014E0A:9C42 0100600A:01BB 01 00000000:00000000 02:00000A00 00000000     0        0 503 2
ipv4 2 tcp 6 86399 ESTABLISHED src=10.78.1.5 dst=10.96.0.1 sport=40001 dport=443 src=10.77.0.11 dst=10.78.1.5 sport=6443 dport=40001 [ASSURED]
ipv4 2 tcp 6 86399 ESTABLISHED src=10.78.1.5 dst=10.96.0.1 sport=40002 dport=443 src=10.77.0.12 dst=10.78.1.5 sport=6443 dport=40002 [ASSURED]
ipv4 2 tcp 6 86399 ESTABLISHED src=10.78.1.6 dst=10.96.0.1 sport=40002 dport=443 src=10.77.0.13 dst=10.78.1.6 sport=6443 dport=40002 [ASSURED]
ipv4 2 tcp 6 86000 ESTABLISHED src=10.78.1.5 dst=10.96.0.1 sport=39999 dport=443 src=10.77.0.13 dst=10.78.1.5 sport=6443 dport=39999 [ASSURED]
`

	if got := parseAPIServers(listing, "10.78.1.5"); !slices.Equal(got, []string{"10.77.0.12"}) {
		t.Errorf("got %v, want only 10.77.0.12", got)
	}
}
