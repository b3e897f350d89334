//go:build integration && real

package iscsi

import (
	"bytes"
	"context"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/san"
)

// The tests of this file run without ha-sidecar. They show that the storage has the hazards that the others look for.

func TestOldMountWritesIntoTheVolumeThatReusesItsLUN(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t, testTimeout)
	g := startGuest(ctx, t, san.Config{Dir: rig.TempDir(t)})
	for _, vendor := range vendors {
		t.Run(vendor.name, func(t *testing.T) {
			old := g.unmapUnderWriter(ctx, t, vendor.name, vendor.model)
			other := g.mapOther(ctx, t, old)
			await(ctx, t, "the other volume is damaged", func() bool { return g.changedBlocks(ctx, t, other.Volume) > 0 })
			t.Logf("%d blocks of the other volume have changed", g.changedBlocks(ctx, t, other.Volume))
		})
	}
}

func TestRecheckWWIDProtectsTheVolumeThatReusesALUN(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t, testTimeout)
	g := startGuest(ctx, t, san.Config{Dir: rig.TempDir(t), RecheckWWID: true})
	for _, vendor := range vendors {
		t.Run(vendor.name, func(t *testing.T) {
			old := g.unmapUnderWriter(ctx, t, vendor.name, vendor.model)
			other := g.mapOther(ctx, t, old)
			// The mount waits until both paths have moved from the old map to its own.
			rig.Check(t, g.Mount(ctx, san.Mount{Disk: other, ReadOnly: true}))
			g.wantUnchanged(ctx, t, other.Volume)
		})
	}
}

func TestUnmappedNodeIsCleanOnceQueueingEnds(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t, testTimeout)
	g := startGuest(ctx, t, san.Config{Dir: rig.TempDir(t)})
	for _, vendor := range vendors {
		t.Run(vendor.name, func(t *testing.T) {
			old := g.unmapUnderWriter(ctx, t, vendor.name, vendor.model)
			if vendor.queuesForEver {
				// multipathd would show a countdown in place of "on".
				if queueing := g.run(ctx, t, "multipathd show maps raw format %n,%Q"); !strings.Contains(queueing, old.WWID()+",on") {
					t.Fatalf("the map does not queue for ever: %s", queueing)
				}
				g.failQueuedWrites(ctx, t, old.Disk)
			}
			await(ctx, t, "a write fails", old.hasFailed.Load)
			t.Logf("the write has failed %v after the unmap", time.Since(old.unmapped).Round(time.Second))
			old.stop()
			_, err := g.File(ctx, san.FileCall{Op: san.Close, FD: old.fd})
			rig.Must(t, err)
			rig.Must(t, g.Unmount(ctx, old.Disk))
			other := g.mapOther(ctx, t, old)
			rig.Check(t, g.Mount(ctx, san.Mount{Disk: other, ReadOnly: true}))
			g.wantUnchanged(ctx, t, other.Volume)
		})
	}
}

// writer overwrites and syncs one block of a file, also after errors.
type writer struct {
	san.Disk
	model     san.Model
	fd, lun   int
	unmapped  time.Time
	hasFailed atomic.Bool
	// stop waits for the write in progress.
	stop func()
}

// unmapUnderWriter takes a LUN from a node that writes to it, and waits until multipathd has noticed.
func (g guest) unmapUnderWriter(ctx context.Context, t *testing.T, node string, model san.Model) *writer {
	t.Helper()
	w := &writer{Disk: san.Disk{Volume: node + "-old", Node: node}, model: model}
	rig.Must(t, g.Create(ctx, san.Volume{Name: w.Volume, Model: model}))
	rig.Must(t, g.Map(ctx, w.Disk))
	rig.Must(t, g.Mount(ctx, san.Mount{Disk: w.Disk}))
	file, err := g.File(ctx, san.FileCall{Op: san.Open, Path: w.Dir() + "/data", Flags: os.O_WRONLY | os.O_CREATE | os.O_SYNC, Mode: 0o644})
	rig.Must(t, err)
	w.fd, w.lun = file.N, g.luns(ctx, t)[w.Disk]
	write := san.FileCall{Op: san.Write, FD: w.fd, Data: bytes.Repeat([]byte("x"), san.BlockSize)}
	_, err = g.File(ctx, write)
	rig.Must(t, err)

	writing, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	group.Go(func() {
		wait.Until(func() {
			if _, err := g.File(ctx, write); err != nil {
				w.hasFailed.Store(true)
			}
		}, 200*time.Millisecond, writing.Done())
	})
	w.stop = func() {
		cancel()
		group.Wait()
	}
	rig.Must(t, g.Unmap(ctx, w.Disk))
	w.unmapped = time.Now()
	g.awaitPathsFailed(ctx, t, w.Disk)
	return w
}

// mapOther maps a new volume to the writer's node, where it gets the writer's LUN.
func (g guest) mapOther(ctx context.Context, t *testing.T, old *writer) san.Disk {
	t.Helper()
	other := san.Disk{Volume: old.Node + "-other", Node: old.Node}
	rig.Must(t, g.Create(ctx, san.Volume{Name: other.Volume, Model: old.model}))
	rig.Must(t, g.Map(ctx, other))
	if lun := g.luns(ctx, t)[other]; lun != old.lun {
		t.Fatalf("the other volume has LUN %d, want %d", lun, old.lun)
	}
	return other
}
