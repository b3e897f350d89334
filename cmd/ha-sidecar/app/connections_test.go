package app

import (
	"os"
	"testing"
)

func TestShortPingTimersAreOnlyADefaultOfCentralProcesses(t *testing.T) {
	const idle = "HTTP2_READ_IDLE_TIMEOUT_SECONDS"
	for name, tc := range map[string]struct {
		cluster, onEachNode bool
		given, want         string
	}{
		"a sidecar":               {want: "2"},
		"cluster":                 {cluster: true, want: "2"},
		"a sidecar on each node":  {onEachNode: true},
		"the user's timer":        {given: "30", want: "30"},
		"the user wants no pings": {given: "0", want: "0"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(idle, tc.given)
			t.Setenv("HTTP2_PING_TIMEOUT_SECONDS", "")
			opts := NewOptions()
			opts.Cluster.Enabled = tc.cluster
			opts.NodeDeployment.Enabled = tc.onEachNode

			if err := tuneConnections(opts); err != nil || os.Getenv(idle) != tc.want {
				t.Errorf("%s is %q, want %q: %v", idle, os.Getenv(idle), tc.want, err)
			}
		})
	}
}
