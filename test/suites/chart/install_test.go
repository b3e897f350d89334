//go:build integration

package chart

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// The installed pods fail over a workload using only the chart's flags, volumes, probes, tokens and
// roles.
func TestInstalledChartMovesAPod(t *testing.T) {
	ctx := t.Context()
	if deadline, ok := t.Deadline(); ok {
		// A test that times out runs no cleanup, and would leave mounts.
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-time.Minute))
		defer cancel()
	}
	world := install(ctx, t)
	pv, err := world.Provision(ctx, "db")
	must(t, err)
	writer, err := rig.WriterPod("db", "")
	must(t, err)
	old, err := world.RunStatefulSet(ctx, "db", writer)
	must(t, err)
	must(t, world.Await(ctx, "the pod writes", func() bool {
		lines, err := world.Lines("db")
		return err == nil && len(lines) > 0
	}))

	must(t, world.Driver.FailPath(ctx, pv.Spec.CSI.VolumeHandle, old.Spec.NodeName))
	moved, err := world.AwaitRunning(ctx, old.Name, string(old.UID))
	must(t, err)
	_, err = world.AwaitFirstWrite(ctx, "db", moved)
	must(t, err)

	_, err = world.CheckVolume("db", string(old.UID), string(moved.UID))
	must(t, err)
	_, err = world.CheckInstalledAudit()
	must(t, err)

	// The release enforces, so Helm waits for its cleanup Job.
	_, err = world.Helm(ctx, "uninstall", rig.InstalledRelease)
	must(t, err)
}

func install(ctx context.Context, t *testing.T) *rig.Rig {
	t.Helper()
	// The path of t.TempDir is too long for a unix socket.
	dir, err := os.MkdirTemp("", "ha-chart-")
	must(t, err)
	t.Logf("after a failure the logs stay in %s", dir)
	world, err := rig.Start(ctx, rig.Config{
		Installed: true, Dir: dir, Nodes: 3, Replicas: 2, AuditLog: filepath.Join(dir, "audit.log"),
		Values: []string{"failover.mode=enforce", "failover.holdOff=1s", "health.confirmAfter=2s", "nodeMonitor.interval=1s"},
	})
	must(t, err)
	t.Cleanup(func() {
		must(t, world.Stop())
		if !t.Failed() {
			must(t, os.RemoveAll(dir))
		}
	})
	return world
}
