//go:build integration && real

// Package iscsi tests the fences that unpublish a volume on the kernel's iSCSI target, open-iscsi and multipathd.
package iscsi

import (
	"context"
	"flag"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/san"
)

var kernel = flag.String("kernel", "6.1", "version of the guest's kernel")

// testTimeout only ends a test that is stuck.
const testTimeout = 30 * time.Minute

// vendors have built-in settings in multipathd.
var vendors = []struct {
	name  string
	model san.Model
	// queuesForEver means no_path_retry queue.
	queuesForEver bool
}{
	{"netapp", san.NetApp, true},
	{"3par", san.HPE3PAR, false},
	{"powerstore", san.PowerStore, false},
}

// guest is a SAN whose errors stop the test.
type guest struct{ *san.SAN }

func startGuest(ctx context.Context, t *testing.T, cfg san.Config) guest {
	t.Helper()
	root, err := rig.Root()
	rig.Must(t, err)
	cfg.Root, cfg.Init, cfg.Kernel = filepath.Join(root, "bin/kernels"), filepath.Join(root, "bin/saninit"), *kernel
	s, err := san.Start(ctx, cfg)
	rig.Must(t, err)
	t.Cleanup(s.Stop)
	return guest{s}
}

// await polls slowly, because the guest's CPU is emulated.
func await(ctx context.Context, t *testing.T, what string, done func() bool) {
	t.Helper()
	if wait.PollUntilContextCancel(ctx, time.Second, true, func(context.Context) (bool, error) { return done(), nil }) != nil {
		t.Fatalf("waiting until %s: %v", what, context.Cause(ctx))
	}
}

func (g guest) run(ctx context.Context, t *testing.T, line string) string {
	t.Helper()
	output, err := g.Run(ctx, line)
	rig.Must(t, err)
	return output
}

func (g guest) luns(ctx context.Context, t *testing.T) map[san.Disk]int {
	t.Helper()
	luns, err := g.LUNs(ctx)
	rig.Must(t, err)
	return luns
}

func (g guest) changedBlocks(ctx context.Context, t *testing.T, volume string) int {
	t.Helper()
	changed, err := g.ChangedBlocks(ctx, volume)
	rig.Must(t, err)
	return changed
}

func (g guest) wantUnchanged(ctx context.Context, t *testing.T, volumes ...string) {
	t.Helper()
	for _, volume := range volumes {
		if changed := g.changedBlocks(ctx, t, volume); changed > 0 {
			t.Fatalf("%d blocks of volume %s have changed, though no pod may write to it", changed, volume)
		}
	}
}

// awaitPathsFailed waits until multipathd's own checker has found both paths of a disk faulty.
func (g guest) awaitPathsFailed(ctx context.Context, t *testing.T, d san.Disk) {
	t.Helper()
	await(ctx, t, "both paths are faulty", func() bool {
		return strings.Count(g.run(ctx, t, "multipathd show paths raw format %m,%T"), d.WWID()+",faulty") == 2
	})
}

// failQueuedWrites is how an administrator frees a node without a reboot.
func (g guest) failQueuedWrites(ctx context.Context, t *testing.T, d san.Disk) {
	t.Helper()
	g.run(ctx, t, "multipathd disablequeueing map "+d.WWID())
}

// hasMap reports whether the node still has the disk's multipath map.
func (g guest) hasMap(ctx context.Context, t *testing.T, d san.Disk) bool {
	t.Helper()
	return strings.Contains(g.run(ctx, t, "dmsetup ls"), d.WWID())
}
