//go:build integration

package attach

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/attach"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// electionFlags enable leader election in external-attacher.
var electionFlags = []string{
	"--leader-election", "--leader-election-namespace=" + rig.SidecarNamespace,
	"--leader-election-lease-duration=" + leaseDuration.String(), "--leader-election-renew-deadline=" + renewDeadline.String(), "--leader-election-retry-period=1s",
}

// startExternalAttacher starts external-attacher with ha-sidecar's timeouts and its own proxy.
func (w *world) startExternalAttacher(ctx context.Context, t *testing.T, name string, flags ...string) (*rig.Sidecar, *proxy) {
	t.Helper()
	own := w.startProxy(t, name)
	s, err := w.StartOther(ctx, "csi-attacher", "/metrics", append([]string{
		"--csi-address=" + own.socket, "--timeout=" + callTimeout.String(), "--retry-interval-start=" + retryStart.String(),
		"--kube-api-qps=1000", "--kube-api-burst=1000", "--v=5",
	}, flags...)...)
	rig.Must(t, err)
	return s, own
}

// While external-attacher leads, ha-sidecar is ready and writes nothing. After external-attacher is
// killed, ha-sidecar completes the pending operations and makes no call for attached volumes.
func TestDropIn_TakesOverFromExternalAttacher(t *testing.T) {
	ctx, w := serialTest(t)
	w.stopAll(t)
	old, theirs := w.startExternalAttacher(ctx, t, "ea-old", electionFlags...)
	for _, name := range []string{"over-kept", "over-half", "over-failing", "over-leaving", "over-late"} {
		w.createVolume(ctx, t, name)
	}
	for _, name := range []string{"over-kept", "over-failing", "over-leaving"} {
		w.attach(ctx, t, name, name, "node-1")
	}
	began := time.Now()
	ours := w.start(ctx, t) // is Ready
	w.MustAwait(ctx, t, "ours waits for the lease", func() bool {
		body, err := ours.Body("/debug/leader")
		return err == nil && strings.Contains(body, "external-attacher-leader-")
	})
	half, _ := w.inject(ctx, t, simctl.Fault{Method: publish, Volume: handle("over-half"), Effect: true, Hang: true, Times: 1})
	leaving, _ := w.inject(ctx, t, simctl.Fault{Method: unpublish, Volume: handle("over-leaving"), Effect: true, Hang: true, Times: 1})
	failing, clear := w.inject(ctx, t, simctl.Fault{Method: unpublish, Volume: handle("over-failing"), Code: codes.Internal, Message: "busy"})
	w.createAttachment(ctx, t, "over-half", "over-half", "node-1")
	w.deleteAttachment(ctx, t, "over-leaving")
	w.deleteAttachment(ctx, t, "over-failing")
	for _, id := range []string{half, leaving, failing} {
		w.awaitHits(ctx, t, id, 1)
	}
	for _, q := range w.requestsSince(t, began) {
		if q.IsWrite() && q.Resource != "leases" {
			t.Errorf("ours asked %s %s while the other one leads", q.Verb, q.URI)
		}
	}
	old.Kill()
	w.createAttachment(ctx, t, "over-late", "over-late", "node-1")
	clear()
	for _, name := range []string{"over-late", "over-half", "over-kept"} {
		w.awaitAttached(ctx, t, name)
	}
	w.awaitGone(ctx, t, "over-failing")
	w.awaitGone(ctx, t, "over-leaving")
	if history := theirs.history(handle("over-kept")); strings.Contains(history, "unpublish") {
		t.Errorf("calls of the other one: %s", history) // it may publish more than once: EA291
	}
	for name, want := range map[string]string{
		"over-kept": "", "over-half": "publish node-1", "over-failing": "unpublish node-1", "over-leaving": "unpublish node-1", "over-late": "publish node-1",
	} {
		w.proxy.wantHistory(t, handle(name), want)
	}
	w.deleteAttachment(ctx, t, "over-kept")
	w.awaitGone(ctx, t, "over-kept")
	w.proxy.wantHistory(t, handle("over-kept"), "unpublish node-1")
	if e := w.EventsOf(attach.ReasonForeignAttacher); len(e) > 0 {
		t.Errorf("a foreign attacher was reported after the takeover: %s", e[0].Message)
	}
}

// When ha-sidecar stops, external-attacher takes over its attachments and can detach them.
func TestDropIn_GivesBackToExternalAttacher(t *testing.T) {
	ctx, w := serialTest(t)
	w.stopAll(t)
	first := w.startProxy(t, "ours")
	ours := w.start(ctx, t, "--csi-address="+first.socket)
	w.awaitLeads(ctx, t, ours)
	for _, name := range []string{"back-kept", "back-failing", "back-late"} {
		w.createVolume(ctx, t, name)
	}
	w.attach(ctx, t, "back-kept", "back-kept", "node-1")
	w.attach(ctx, t, "back-failing", "back-failing", "node-1")
	_, theirs := w.startExternalAttacher(ctx, t, "ea-back", electionFlags...)
	failing, clear := w.inject(ctx, t, simctl.Fault{Method: unpublish, Volume: handle("back-failing"), Code: codes.Internal, Message: "busy"})
	w.deleteAttachment(ctx, t, "back-failing")
	w.awaitHits(ctx, t, failing, 1)
	if n := len(theirs.callsFor(publish, "")) + len(theirs.callsFor(unpublish, "")); n > 0 {
		t.Errorf("%d calls of the other one while ours leads", n)
	}
	rig.Must(t, ours.Stop())
	w.createAttachment(ctx, t, "back-late", "back-late", "node-1")
	w.awaitAttached(ctx, t, "back-late")
	clear()
	w.awaitGone(ctx, t, "back-failing")
	w.deleteAttachment(ctx, t, "back-kept")
	w.awaitGone(ctx, t, "back-kept")
	theirs.wantHistory(t, handle("back-kept"), "unpublish node-1")
	rig.Must(t, w.Client.CoreV1().PersistentVolumes().Delete(ctx, "back-kept", metav1.DeleteOptions{}))
	w.MustAwait(ctx, t, "the PersistentVolume is gone", func() bool { return w.pv(ctx, t, "back-kept") == nil })
	w.deleteAttachment(ctx, t, "back-late")
	w.awaitGone(ctx, t, "back-late")
}

// If external-attacher runs without leader election, ha-sidecar detects its writes, reports them on the
// VolumeAttachment and exits.
func TestDropIn_ExternalAttacherWithoutElection(t *testing.T) {
	ctx, w := serialTest(t)
	w.stopAll(t)
	ours := w.start(ctx, t)
	w.awaitLeads(ctx, t, ours)
	w.createVolume(ctx, t, "beside-ours")
	w.attach(ctx, t, "beside-ours", "beside-ours", "node-1")
	w.awaitResyncs(ctx, t, 2) // the hold-off is over
	_, theirs := w.startExternalAttacher(ctx, t, "ea-beside")
	w.createVolume(ctx, t, "beside-theirs")
	// Make sure that external-attacher wins the race.
	rig.Must(t, ours.Pause())
	w.attach(ctx, t, "beside-theirs", "beside-theirs", "node-1")
	rig.Must(t, ours.Continue())
	if code := awaitExit(ctx, t, ours.Process); code != 1 {
		t.Errorf("ours ended with %d, want 1", code)
	}
	if tail := ours.Tail(); !strings.Contains(tail, "csi-attacher") || !strings.Contains(tail, "--controllers=*,-attacher") {
		t.Errorf("unexpected end of the log: %s", tail)
	}
	w.MustAwait(ctx, t, "an event reports it", func() bool { return len(w.Events("beside-theirs", attach.ReasonForeignAttacher)) == 1 })
	for _, name := range []string{"beside-ours", "beside-theirs"} {
		w.deleteAttachment(ctx, t, name)
		w.awaitGone(ctx, t, name)
		w.MustAwait(ctx, t, "external-attacher has unpublished "+name, func() bool {
			return slices.ContainsFunc(theirs.callsFor(unpublish, handle(name)), func(c call) bool { return c.Code == codes.OK && !c.Ended.IsZero() })
		})
	}
}
