//go:build integration

package e2e

import (
	"context"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

var reusesLUNs = map[string]string{state.FencedMountParameter: state.ReusesLUN}

func TestFencedMountDoesNotReachTheNextVolumeOfItsNode(t *testing.T) {
	inBothModes(t, func(t *testing.T, mode func(*rig.Config)) {
		ctx, w := storageWorld(t, reusesLUNs, mode)
		db, next := w.newClaim(ctx, t, "fenced").runOn(ctx, "node-1"), w.newClaim(ctx, t, "next")
		rig.Must(t, w.NodeNamed("node-1").Partition(ctx))
		db.awaitMoved(ctx)

		next.wantKeptOff(ctx, "node-1")
		db.wantCutOff(ctx)
		w.powerCycle(ctx, t, "node-1")
		next.wantOnlyItsOwnWrites(ctx)
	})
}

func TestFenceAwaitsAnAttachThatIsUnderWay(t *testing.T) {
	fenceDuringAttach(t, simctl.Fault{Hang: true, Detach: true})
}

func TestFenceEndsTheRetriesOfAFailedAttach(t *testing.T) {
	fenceDuringAttach(t, simctl.Fault{Code: codes.Unavailable})
}

// fenceDuringAttach delays the attach of another volume to the failed node until a careless fence would have ended.
func fenceDuringAttach(t *testing.T, delay simctl.Fault) {
	inBothModes(t, func(t *testing.T, mode func(*rig.Config)) {
		ctx, w := storageWorld(t, reusesLUNs, mode, func(cfg *rig.Config) { cfg.AttacherArgs = []string{"--timeout=1h", "--retry-interval-max=1s"} })
		db, next := w.newClaim(ctx, t, "fenced").runOn(ctx, "node-1"), w.newClaim(ctx, t, "next")
		publish := delay
		publish.Method, publish.Volume = "ControllerPublishVolume", next.id()
		fault := inject(ctx, t, w.Driver, publish)
		next.bindWriter(ctx, "node-1")
		next.awaitHits(ctx, fault, 1)
		rig.Must(t, w.NodeNamed("node-1").Partition(ctx))
		db.await(ctx, "the fence has begun", func() bool {
			va := db.attachment("node-1")
			return va == nil || volume.Fenced(va)
		})
		watchFor(ctx, t, 3*time.Second)

		rig.Must(t, w.Driver.Clear(ctx, fault))
		db.awaitMoved(ctx)
		db.awaitWriteAfter(ctx, time.Now().Add(3*time.Second))
		next.wantEmpty()
	})
}

func TestFenceTestDoesNotReachTheNextVolumeOfItsNode(t *testing.T) {
	ctx, w := storageWorld(t, reusesLUNs, asCluster(classfence.Detach), byHelm, untested)
	next := w.newClaim(ctx, t, "next")
	// The test's writer goes on behind its fence for as long as the driver withholds the reply.
	fault := inject(ctx, t, w.Driver, simctl.Fault{Method: unpublish, Effect: true, Hang: true})
	var screen rig.Screen
	var command sync.WaitGroup
	t.Cleanup(command.Wait)
	command.Go(func() { screen = w.fenceTest(ctx, t, "node-1") })
	next.awaitHits(ctx, fault, 1)

	next.wantKeptOff(ctx, "node-1")
	rig.Must(t, w.Driver.Clear(ctx, fault))
	command.Wait()
	screen.Want(t, 0, "PASSED")
	next.wantOnlyItsOwnWrites(ctx)
}

// wantKeptOff has Kubernetes attach an empty volume to a node, and requires that to fail and the volume to stay empty.
func (db *database) wantKeptOff(ctx context.Context, node string) {
	db.t.Helper()
	db.bindWriter(ctx, node)
	db.await(ctx, "Kubernetes has failed to attach "+db.name, func() bool {
		db.wantEmpty()
		if va := db.attachment(node); va != nil {
			return db.HasEvent(va.Name, "NodeHeld", "")
		}
		return db.hasPodEvent("FailedAttachVolume", "ValidatingAdmissionPolicy")
	})
	watchFor(ctx, db.t, time.Second)
	db.wantEmpty()
}

func (db *database) wantEmpty() {
	db.t.Helper()
	if files := db.files(); len(files) > 0 {
		db.t.Fatalf("volume %s has the files %v", db.name, files)
	}
}

// wantOnlyItsOwnWrites waits until the pod writes, and requires that nothing else has.
func (db *database) wantOnlyItsOwnWrites(ctx context.Context) {
	db.t.Helper()
	db.awaitWrite(ctx)
	lines, err := db.Lines(db.name)
	rig.Must(db.t, err)
	if files := db.files(); len(files) != 1 || !strings.HasPrefix(lines[0].Writer, string(db.pod.UID)) {
		db.t.Errorf("volume %s has the files %v, and its first line is by %s", db.name, files, lines[0].Writer)
	}
}

// files lists the volume at the storage.
func (db *database) files() []os.DirEntry {
	db.t.Helper()
	store, err := state.New(state.Config{Dir: db.StateDir()})
	rig.Must(db.t, err)
	files, err := os.ReadDir(store.DataDir(db.id()))
	rig.Must(db.t, err)
	return files
}
