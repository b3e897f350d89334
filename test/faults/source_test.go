package faults

import (
	"context"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// restoreAndDelete restores a claim from a snapshot and waits until the snapshot's finalizer is removed.
func restoreAndDelete(ctx context.Context, t *testing.T, w *world, name string) {
	origin, err := w.Driver.CreateVolume(ctx, "origin", 1<<30) // idempotent
	if err == nil {
		err = w.NewSnapshot(ctx, name, origin, rig.Driver)
	}
	rig.Must(t, err)
	claim := w.createClaim(ctx, t, name, className, rig.FromSnapshot(name))
	w.awaitBound(ctx, t, name)
	snapshots := w.Dynamic.Resource(rig.VolumeSnapshots).Namespace(rig.Namespace)
	w.MustAwait(ctx, t, "the snapshot's finalizer is removed", func() bool {
		snapshot, err := snapshots.Get(ctx, name, metav1.GetOptions{})
		return err == nil && len(snapshot.GetFinalizers()) == 0
	})
	rig.Must(t, snapshots.Delete(ctx, name, metav1.DeleteOptions{}))
	w.deleteAll(ctx, t, claim)
}

// cloneAndDelete clones a claim and deletes the source first, which requires its finalizer to be removed.
func cloneAndDelete(ctx context.Context, t *testing.T, w *world, name string) {
	origin := w.createClaim(ctx, t, name+"-origin", className, nil)
	w.awaitBound(ctx, t, origin.Name)
	claim := w.createClaim(ctx, t, name, className, rig.CloneOf(origin.Name))
	w.awaitBound(ctx, t, name)
	w.deleteAll(ctx, t, origin)
	w.deleteAll(ctx, t, claim)
}
