//go:build integration

// Package nodemonitor measures what the node monitor costs, on a node and at the leader, and
// checks that load raises no alarm. Without flags it runs a sample; make bench NAME=monitor runs all.
package nodemonitor

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/usage"
)

var (
	volumes = flag.Int("volumes", 6, "volumes on the node under load")
	load    = flag.Duration("load", 22*time.Second, "how long the load lasts")
	nodes   = flag.Int("nodes", 20, "nodes whose reports the leader reads")
	rest    = flag.Duration("rest", time.Second, "how long the leader is measured in each state")
)

func TestMain(m *testing.M) {
	os.Exit(rig.RunTests(context.Background(), m, func(context.Context) {}, func(bool) error { return nil }))
}

// start runs a world in which only node monitors report the health of volumes.
func start(t *testing.T, cfg rig.Config) *rig.Rig {
	t.Helper()
	dir := rig.TempDir(t)
	cfg.Dir, cfg.AuditLog = dir, filepath.Join(dir, "audit.log")
	cfg.Health, cfg.FeatureGates = "none", "CSIVolumeHealth=false"
	cfg.Values = []string{"nodeMonitor.enabled=true", "leaderElection.leaseDuration=60s", "leaderElection.renewDeadline=50s"}
	return rig.StartTest(t.Context(), t, cfg)
}

// measure logs what a process uses during work.
func measure(t *testing.T, what string, pid int, work func()) {
	t.Helper()
	began := time.Now()
	before, err := usage.ReadSeconds(pid)
	rig.Must(t, err)
	work()
	after, err := usage.ReadSeconds(pid)
	rig.Must(t, err)
	memory, err := usage.ReadMemory(pid)
	rig.Must(t, err)
	took := time.Since(began)
	t.Logf("%s, %v: %.2f s of CPU, %.2f%% of a core; %.1f MiB anonymous, peak %.1f",
		what, took.Round(time.Second), after-before, 100*(after-before)/took.Seconds(), memory.Anonymous, memory.Peak)
}
