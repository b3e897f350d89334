//go:build integration && real

// Package cephkernel tests the network fence, the node monitor and "fence test" with the kernel's RBD and CephFS clients.
package cephkernel

import (
	"context"
	"flag"
	"path/filepath"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/fencetest"
	"github.com/ha-sidecar/ha-sidecar/test/kit/cephnode"
	"github.com/ha-sidecar/ha-sidecar/test/kit/miniceph"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	kernel = flag.String("kernel", "6.1", "version of the guest's kernel")
	msgr1  = flag.Bool("msgr1", false, "connect with Ceph's older protocol")
)

// testTimeout only ends a test that is stuck.
const testTimeout = 30 * time.Minute

// world is one test's own Ceph and node. Its errors stop the test.
type world struct {
	t    *testing.T
	ctx  context.Context
	ceph *miniceph.Cluster
	node *cephnode.Node
}

func startWorld(t *testing.T) *world {
	t.Helper()
	t.Parallel()
	root, err := rig.Root()
	rig.Must(t, err)
	w, bin, dir := &world{t: t, ctx: rig.Context(t, testTimeout)}, filepath.Join(root, "bin"), rig.TempDir(t)
	w.ceph, err = miniceph.Start(w.ctx, filepath.Join(bin, "debian-ceph"), dir)
	rig.Must(t, err)
	t.Cleanup(w.ceph.Stop)
	w.node, err = cephnode.Start(w.ctx, cephnode.Config{Bin: bin, Kernel: *kernel, Dir: dir, Ceph: w.ceph})
	rig.Must(t, err)
	t.Cleanup(w.node.Stop)
	rig.Must(t, w.node.StartMonitor(w.ctx))
	return w
}

// oneOfEachKind names three volumes.
func oneOfEachKind(prefix string) (volumes []miniceph.Volume) {
	for _, kind := range []miniceph.Kind{miniceph.Ext4, miniceph.Raw, miniceph.CephFS} {
		volumes = append(volumes, miniceph.Volume{Kind: kind, Name: prefix + "-" + string(kind)})
	}
	return volumes
}

// await polls slowly, because the guest's CPU is emulated.
func (w *world) await(what string, done func() bool) {
	w.t.Helper()
	if wait.PollUntilContextCancel(w.ctx, time.Second, true, func(context.Context) (bool, error) { return done(), nil }) != nil {
		w.t.Fatalf("waiting until %s: %v", what, context.Cause(w.ctx))
	}
}

func (w *world) each(do func(context.Context, miniceph.Volume) error, volumes ...miniceph.Volume) {
	w.t.Helper()
	for _, v := range volumes {
		rig.Must(w.t, do(w.ctx, v))
	}
}

func (w *world) run(line string) string {
	w.t.Helper()
	output, err := w.node.Run(w.ctx, line)
	rig.Must(w.t, err)
	return output
}

// publish creates the volumes, and mounts them on the node.
func (w *world) publish(volumes ...miniceph.Volume) {
	w.t.Helper()
	w.each(w.ceph.Create, volumes...)
	for _, v := range volumes {
		rig.Must(w.t, w.node.Publish(w.ctx, cephnode.Mount{Volume: v, Msgr1: *msgr1}))
	}
}

// startWriters publishes new volumes, and waits until each has a writer whose writes change its digest.
func (w *world) startWriters(volumes ...miniceph.Volume) {
	w.t.Helper()
	w.publish(volumes...)
	w.each(w.node.StartWriter, volumes...)
	for _, v := range volumes {
		if r := w.awaitWrite(v, fencetest.WritesBefore); r.Failed > 0 {
			w.t.Fatalf("a write to %s has failed without a fence: %s", v.Name, r.Error)
		}
		before := w.digest(v)
		w.await("the writer changes the digest of "+v.Name, func() bool { return w.digest(v) != before })
	}
}

func (w *world) ask(v miniceph.Volume) (r fencetest.Report) {
	w.t.Helper()
	rig.Must(w.t, w.node.AskWriter(w.ctx, v, &r))
	return r
}

// awaitWrite waits until the write with a number has succeeded or failed.
func (w *world) awaitWrite(v miniceph.Volume, number int64) (r fencetest.Report) {
	w.t.Helper()
	w.await("a write to "+v.Name+" returns", func() bool {
		r = w.ask(v)
		return max(r.Succeeded, r.Failed) >= number
	})
	return r
}

func (w *world) threads(v miniceph.Volume) string {
	w.t.Helper()
	states, err := w.node.WriterThreads(w.ctx, v)
	rig.Must(w.t, err)
	return states
}

func (w *world) awaitWritersEnded(volumes ...miniceph.Volume) {
	w.t.Helper()
	for _, v := range volumes {
		w.await("the writer of "+v.Name+" has ended", func() bool { return w.threads(v) == "" })
	}
}

// stopWriters kills the writers, and takes their volumes off the node.
func (w *world) stopWriters(volumes ...miniceph.Volume) {
	w.t.Helper()
	w.each(w.node.KillWriter, volumes...)
	w.awaitWritersEnded(volumes...)
	w.each(w.node.Unpublish, volumes...)
}

// fence holds the node for the volumes, and blocks its address.
func (w *world) fence(volumes ...miniceph.Volume) {
	w.t.Helper()
	rig.Must(w.t, w.node.Hold(w.ctx, volumes))
	rig.Must(w.t, w.ceph.Fence(w.ctx, cephnode.Address))
}

func (w *world) lift() {
	w.t.Helper()
	rig.Must(w.t, w.ceph.Lift(w.ctx, cephnode.Address))
}

// liftAndFlush lifts the fence, and returns once the node has nothing old left to send and can write again.
func (w *world) liftAndFlush() {
	w.t.Helper()
	w.lift()
	rig.Must(w.t, w.node.Sync(w.ctx))
	w.await("no old connection can deliver a write", func() bool { return !w.canDeliverWrites() })
	w.startWriters(oneOfEachKind("new")...)
	if !w.canDeliverWrites() {
		w.t.Fatal("ss lists no connection of the new writers, so it may have missed an old one")
	}
}

// canDeliverWrites reports whether the node has a connection to the OSD or the MDS, whose ports begin at 6800. In the
// other TCP states, Ceph has received every byte or closed its end, and such a socket can stay for minutes.
func (w *world) canDeliverWrites() bool {
	w.t.Helper()
	return w.run("ss --no-header --numeric --tcp state syn-sent state established state fin-wait-1 dst "+miniceph.Address+" and dport ge :6800") != ""
}

// digests has the contents of volumes, as a client outside the node has read them.
type digests map[miniceph.Volume]string

func (w *world) digest(v miniceph.Volume) string {
	w.t.Helper()
	digest, err := w.ceph.Digest(w.ctx, v)
	rig.Must(w.t, err)
	return digest
}

// takeOver overwrites the volumes as their successors, and returns what they must contain from now on.
func (w *world) takeOver(volumes ...miniceph.Volume) digests {
	w.t.Helper()
	w.each(w.ceph.Overwrite, volumes...)
	want := digests{}
	for _, v := range volumes {
		want[v] = w.digest(v)
	}
	return want
}

// changed returns the names of the volumes that no longer have their digest.
func (w *world) changed(want digests) (names []string) {
	w.t.Helper()
	for v, digest := range want {
		if w.digest(v) != digest {
			names = append(names, v.Name)
		}
	}
	return names
}

func (w *world) wantUnchanged(want digests, when string) {
	w.t.Helper()
	if names := w.changed(want); len(names) > 0 {
		w.t.Fatalf("the old node has changed %v %s", names, when)
	}
}
