//go:build integration

package main

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// playQuickly plays the default scene with kubelets whose Leases are late sooner.
func playQuickly(t *testing.T, cfg rig.Config) error {
	t.Helper()
	cfg.Dir = rig.TempDir(t)
	cfg.AuditLog = filepath.Join(cfg.Dir, "audit.log")
	cfg.NodeArgs = []string{"--lease-duration=16s"}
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
	for name, tc := range map[string]struct {
		canMount bool
		want     error
	}{"with mounts": {true, errFenceTest}, "without mounts": {false, errDamaged}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := twoPodsWorld(tc.canMount)
			// With this flag, the driver acknowledges a detach and revokes nothing.
			cfg.DriverArgs = append(cfg.DriverArgs, "--network-fence")

			if err := playQuickly(t, cfg); !errors.Is(err, tc.want) {
				t.Errorf("the demo has ended with %v, want that %v", err, tc.want)
			}
		})
	}
}
