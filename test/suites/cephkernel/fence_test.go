//go:build integration && real

package cephkernel

import (
	"slices"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/fencetest"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/miniceph"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func TestFencedNodeChangesNoByte(t *testing.T) {
	w, volumes := startWorld(t), oneOfEachKind("busy")
	w.startWriters(volumes...)
	w.fence(volumes...)
	want := w.takeOver(volumes...)
	w.awaitReported(isError, volumes...)
	for _, v := range volumes {
		w.awaitWrite(v, w.ask(v).Begun+fencetest.WritesBefore)
	}
	w.wantUnchanged(want, "behind the fence")

	w.stopWriters(volumes...)
	w.awaitClean(volumes...)
	w.liftAndFlush()
	w.wantUnchanged(want, "after the fence was lifted")
}

func TestWritesQueuedOnALostPathNeverArrive(t *testing.T) {
	w, volumes := startWorld(t), oneOfEachKind("busy")
	w.startWriters(volumes...)
	rig.Must(t, w.ceph.CutPath(w.ctx))
	w.awaitReported(isStall, volumes...)
	w.each(w.node.KillWriter, volumes...)
	w.fence(volumes...)
	want := w.takeOver(volumes...)
	for _, v := range volumes {
		w.await("the writer of "+v.Name+" has only threads that SIGKILL cannot end", func() bool { return strings.Trim(w.threads(v), "ZD") == "" })
		if !strings.Contains(w.threads(v), "D") {
			t.Fatalf("SIGKILL has ended the writer of %s, so it had no write queued", v.Name)
		}
	}

	rig.Must(t, w.ceph.RestorePath(w.ctx))
	w.awaitWritersEnded(volumes...)
	w.wantUnchanged(want, "when its path returned")

	w.each(w.node.Unpublish, volumes...)
	w.awaitClean(volumes...)
	w.liftAndFlush()
	w.wantUnchanged(want, "after the fence was lifted")
}

// This is the control of TestFencedNodeChangesNoByte, and the reason why a fence stays until the old mounts are gone.
func TestLiftingTheFenceUnderALiveWriterChangesBytes(t *testing.T) {
	w, v := startWorld(t), miniceph.Volume{Kind: miniceph.Raw, Name: "busy"}
	w.startWriters(v)
	w.fence(v)
	want := w.takeOver(v)
	refused := w.awaitWrite(v, w.ask(v).Begun+1).Failed
	w.wantUnchanged(want, "behind the fence")

	w.lift()
	w.await("the old writer succeeds again", func() bool { return w.ask(v).Succeeded > refused })
	if !slices.Contains(w.changed(want), v.Name) {
		t.Error("the digest does not show the old writer's write")
	}
}

// On CephFS this fails if the writer calls fsync, which reports success for the first write that Ceph refuses.
func TestFenceTestPasses(t *testing.T) {
	w := startWorld(t)
	for _, v := range oneOfEachKind("scratch") {
		w.startWriters(v)
		before := w.ask(v)
		w.fence(v)
		atAck := w.ask(v)
		last := w.awaitWrite(v, atAck.Begun+fencetest.WritesAfter)
		w.stopWriters(v)
		w.lift()
		arrived, err := w.ceph.LastWrite(w.ctx, v)
		rig.Must(t, err)
		outcome, reason := fencetest.Judge(before, atAck, last, arrived)
		t.Logf("%s: %s (%s)", v.Kind, reason, last.Error)
		if outcome != classfence.Passed {
			t.Errorf("%s: the outcome is %q, want a pass", v.Kind, outcome)
		}
	}
}
