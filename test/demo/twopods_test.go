//go:build integration

package main

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// playQuickly plays the default scene in a cluster that gives a node up after 15 s.
func playQuickly(t *testing.T, cfg rig.Config) error {
	t.Helper()
	cfg = withoutFenceTests(cfg)
	cfg.Dir = rig.TempDir(t)
	cfg.AuditLog = filepath.Join(cfg.Dir, "audit.log")
	cfg.NodeArgs = []string{"--lease-renew-interval=2s"}
	cfg.ClusterArgs = []string{"kube-controller-manager=--node-monitor-grace-period=15s"}
	// The rig turns this wait off along with the shorter timer. The scene must not need that.
	cfg.Values = append(cfg.Values, "failover.reconnectTimeout=1h")
	world := rig.StartTest(rig.Context(t, bound), t, cfg)

	if _, err := playTwoPods(t.Context(), world, false, &Result{}); err != nil {
		return err
	}
	_, err := checkAudit(world, cfg, false)
	return err
}

func TestDemoMovesAPodWithoutMounts(t *testing.T) {
	rig.Must(t, playQuickly(t, twoPodsWorld(false)))
}

func TestDemoMovesAPodWithMounts(t *testing.T) {
	t.Parallel()
	rig.Must(t, playQuickly(t, twoPodsWorld(true)))
}

func TestDemoFailsIfTheFenceDoesNothing(t *testing.T) {
	t.Parallel()
	for name, canMount := range map[string]bool{"with mounts": true, "without mounts": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := twoPodsWorld(canMount)
			// With this flag, the driver acknowledges a detach and revokes nothing.
			cfg.DriverArgs = append(cfg.DriverArgs, "--network-fence")

			if err := playQuickly(t, cfg); !errors.Is(err, errDamaged) {
				t.Errorf("the demo has ended with %v, want that the file is damaged", err)
			}
		})
	}
}
