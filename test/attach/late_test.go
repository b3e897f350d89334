package attach

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/attach"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// A publish takes effect after it has timed out and the VolumeAttachment is gone. The volume is detached
// even without --detach-orphans, and the next node gets it.
func TestFoundA5_LatePublish(t *testing.T) {
	ctx, w := parallelTest(t)
	pv := w.createVolume(ctx, t, "found-a5")
	id, land := w.inject(ctx, t, simctl.Fault{Method: publish, Volume: handle("found-a5"), Node: "node-1", Hang: true, Detach: true})
	w.createAttachment(ctx, t, "found-a5-1", "found-a5", "node-1")
	w.awaitHits(ctx, t, id, 1)
	w.MustAwait(ctx, t, "the publish is given up", func() bool {
		calls := w.proxy.callsFor(publish, handle("found-a5"))
		return len(calls) > 0 && !calls[0].Ended.IsZero()
	})
	w.deleteAttachment(ctx, t, "found-a5-1")
	w.awaitGone(ctx, t, "found-a5-1")
	if on := w.published(ctx, t, handle("found-a5")); len(on) != 0 {
		t.Fatalf("published to %v already, so that nothing is tested", on)
	}
	land()
	w.MustAwait(ctx, t, "the publish takes effect late", func() bool { return len(w.published(ctx, t, handle("found-a5"))) == 1 })
	w.createAttachment(ctx, t, "found-a5-2", "found-a5", "node-2")
	w.awaitAttached(ctx, t, "found-a5-2")
	if on := w.published(ctx, t, handle("found-a5")); len(on) != 1 || on[0] != "node-2" {
		t.Errorf("the volume is on %v, want node-2 alone", on)
	}
	w.MustAwait(ctx, t, "an event reports it", func() bool {
		return w.HasEvent(pv.Name, attach.ReasonOrphaned, "took effect late")
	})
}
