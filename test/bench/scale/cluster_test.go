package main

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/bench/large"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
)

// The benchmark runs rarely. Without this test, nobody would notice that it passes flags which ha-sidecar refuses.
func TestBothCommandsStartInAPopulatedClusterAndServeProfiles(t *testing.T) {
	t.Chdir("../../..") // the benchmarks run in the repository's root, where they find bin/
	ctx := t.Context()

	err := world.Within(t.TempDir(), func(dir string) error {
		c, err := startCluster(ctx, large.Config{Dir: dir, Nodes: 2, RenewEvery: 10 * time.Second, Drivers: large.Drivers[:1]})
		if err != nil {
			return err
		}

		for _, p := range []program{ours, allDrivers} {
			started, err := c.run(ctx, p)
			if err != nil {
				t.Errorf("starting %s: %v", p.title, err)
				continue
			}

			if err := c.profile(ctx, started, "heap"); err != nil {
				t.Errorf("profiling %s: %v", p.title, err)
			}
			started.Kill()
		}
		return c.stop()
	})
	if err != nil {
		t.Error(err)
	}
}
