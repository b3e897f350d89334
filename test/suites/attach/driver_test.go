//go:build integration

package attach

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/ha-sidecar/ha-sidecar/pkg/attach"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// No unpublish error counts as success. The VolumeAttachment stays and reports the error, and the call is
// retried with backoff.
func TestEA164_DetachErrorKeepsTheAttachment(t *testing.T) {
	w := sharedWorld(t)
	t.Parallel()
	for _, code := range []codes.Code{codes.NotFound, codes.Internal} {
		t.Run(code.String(), func(t *testing.T) {
			t.Parallel()
			ctx := testContext(t)
			name := "ea164-" + strings.ToLower(code.String())
			w.createVolume(ctx, t, name)
			w.attach(ctx, t, name, name, "node-1")
			id, clear := w.inject(ctx, t, simctl.Fault{Method: unpublish, Volume: handle(name), Code: code, Message: "the array says no"})
			w.deleteAttachment(ctx, t, name)
			w.awaitHits(ctx, t, id, 4)
			w.MustAwait(ctx, t, "the status reports the error", func() bool {
				e := w.status(name).DetachError
				return errorContains(e, "the array says no") && e.ErrorCode != nil && codes.Code(*e.ErrorCode) == code
			})
			if !w.status(name).Attached {
				t.Error("the status says that it is detached")
			}
			wantBackoff(t, w.proxy.callsFor(unpublish, handle(name)))
			// Each attempt updates the error's timestamp.
			if n, calls := len(w.writes(t, "volumeattachments", name)), len(w.proxy.callsFor(unpublish, handle(name))); n > 2+calls {
				t.Errorf("%d writes after %d calls, want intent, commit and one for each error", n, calls)
			}
			clear()
			w.awaitGone(ctx, t, name)
		})
	}
}

// A failing publish backs off even though each distinct error updates the status and causes a watch event.
func TestEA337_OwnStatusWritesDoNotDefeatTheBackoff(t *testing.T) {
	ctx, w := parallelTest(t)
	w.createVolume(ctx, t, "ea337")
	failures := 0
	undo := w.proxy.intercept(t.Name(), func(a *response) {
		if a.Method == publish && a.Volume == handle("ea337") {
			failures++
			a.Code, a.Message = codes.Internal, fmt.Sprintf("failure %d", failures)
		}
	})
	t.Cleanup(undo)
	w.createAttachment(ctx, t, "ea337", "ea337", "node-1")
	w.MustAwait(ctx, t, "it has failed five times", func() bool { return errorContains(w.status("ea337").AttachError, "failure 5") })
	wantBackoff(t, w.proxy.callsFor(publish, handle("ea337")))
	undo()
	w.awaitAttached(ctx, t, "ea337")
}

// The volume was detached externally, and every unpublish returns NotFound. The finalizer stays, although
// ListVolumes shows the volume as unpublished.
func TestLinstor52_DetachedExternally(t *testing.T) {
	ctx, w := parallelTest(t)
	w.createVolume(ctx, t, "linstor52")
	w.attach(ctx, t, "linstor52", "linstor52", "node-1")
	w.unpublishDirectly(ctx, t, "linstor52", "node-1")
	_, clear := w.inject(ctx, t, simctl.Fault{Method: unpublish, Volume: handle("linstor52"), Code: codes.NotFound})
	w.deleteAttachment(ctx, t, "linstor52")
	w.MustAwait(ctx, t, "the detach has failed", func() bool { return w.status("linstor52").DetachError != nil })
	w.awaitResyncs(ctx, t, 4)
	if !w.status("linstor52").Attached {
		t.Error("the volume counts as detached without a successful unpublish")
	}
	clear()
	w.awaitGone(ctx, t, "linstor52")
}

// unpublishDirectly unpublishes a volume without ha-sidecar's knowledge.
func (w *world) unpublishDirectly(ctx context.Context, t *testing.T, name, node string) {
	t.Helper()
	rig.Must(t, w.CallDriver(func(c csi.ControllerClient) error {
		_, err := c.ControllerUnpublishVolume(ctx, &csi.ControllerUnpublishVolumeRequest{VolumeId: handle(name), NodeId: node})
		return err
	}))
}

// A publish takes effect after it has timed out and the VolumeAttachment is gone. The volume is reported,
// and the next node gets it once a user has detached it.
func TestPublishThatLandsLate(t *testing.T) {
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
	w.MustAwait(ctx, t, "an event reports it", func() bool { return w.HasEvent(pv.Name, attach.ReasonOrphaned, "--detach-orphans") })
	w.unpublishDirectly(ctx, t, "found-a5", "node-1")
	w.createAttachment(ctx, t, "found-a5-2", "found-a5", "node-2")
	w.awaitAttached(ctx, t, "found-a5-2")
	if on := w.published(ctx, t, handle("found-a5")); len(on) != 1 || on[0] != "node-2" {
		t.Errorf("the volume is on %v, want node-2 alone", on)
	}
}
