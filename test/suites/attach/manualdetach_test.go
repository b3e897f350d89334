//go:build integration

package attach

import (
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/attach"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// manuallyDeleted names the VolumeAttachments that tests delete under running pods.
var manuallyDeleted = map[string]bool{}

// A user deletes the VolumeAttachment of a running pod. The detach proceeds with a warning, and Kubernetes
// attaches the volume again.
func TestKK106710_ManualDeleteIsReported(t *testing.T) {
	ctx, w := serialTest(t)
	w.createClaim(ctx, t, "kk106710")
	w.runPod(ctx, t, "kk106710", "kk106710", "node-1")
	va := w.Attachment("kk106710", "node-1")
	w.awaitUse(t, "kk106710", "node-1")
	manuallyDeleted[va.Name] = true
	w.deleteAttachment(ctx, t, va.Name)
	w.MustAwait(ctx, t, "an event says what was done", func() bool {
		e := w.Events(va.Name, attach.ReasonDeletedInUse)
		return len(e) == 1 && e[0].Type == v1.EventTypeWarning && strings.Contains(e[0].Message, "--manual-detach-delay")
	})
	w.awaitVolume(ctx, t, "kk106710", "node-1", "is attached again", func(is *storagev1.VolumeAttachment) bool {
		return is != nil && is.UID != va.UID && is.Status.Attached
	})
	w.proxy.wantHistory(t, handle("kk106710"), "publish node-1, unpublish node-1, publish node-1")
}

// With --manual-detach-delay, the detach waits until the node has unmounted the volume, but no longer.
func TestKK106710_ManualDeleteWaitsForThePod(t *testing.T) {
	ctx, w := serialTest(t)
	w.restartSidecar(t, "--manual-detach-delay=10m")
	w.createClaim(ctx, t, "kk106710-wait")
	w.runPod(ctx, t, "kk106710-wait", "kk106710-wait", "node-1")
	va := w.Attachment("kk106710-wait", "node-1")
	w.awaitUse(t, "kk106710-wait", "node-1")
	manuallyDeleted[va.Name] = true
	w.deleteAttachment(ctx, t, va.Name)
	w.MustAwait(ctx, t, "an event says what to do", func() bool {
		e := w.Events(va.Name, attach.ReasonDeletedInUse)
		return len(e) == 1 && strings.Contains(e[0].Message, "stop the pods that use it there")
	})
	w.awaitResyncs(ctx, t, 2)
	w.proxy.wantHistory(t, handle("kk106710-wait"), "publish node-1")
	before, err := w.Lines("kk106710-wait")
	rig.Must(t, err)
	w.MustAwait(ctx, t, "the pod goes on writing", func() bool {
		now, err := w.Lines("kk106710-wait")
		return err == nil && len(now) > len(before)
	})
	began := time.Now()
	w.deletePod(ctx, t, "kk106710-wait")
	w.awaitVolume(ctx, t, "kk106710-wait", "node-1", "is gone", isGone)
	t.Logf("detached %v after the pod was deleted", time.Since(began))
	w.proxy.wantHistory(t, handle("kk106710-wait"), "publish node-1, unpublish node-1")
	unmounted, ok := w.Observer.First(began, func(ch rig.Change) bool {
		node, ok := ch.New.(*v1.Node)
		return ok && node.Name == "node-1" && !kube.VolumeInUse(node, uniqueName("kk106710-wait"))
	})
	if call := w.proxy.callsFor(unpublish, handle("kk106710-wait"))[0]; !ok || call.Began.Before(unmounted.Add(-100*time.Millisecond)) {
		t.Errorf("detached at %v, unmounted at %v", call.Began, unmounted)
	}
}

func uniqueName(volume string) v1.UniqueVolumeName {
	return v1.UniqueVolumeName("kubernetes.io/csi/" + rig.Driver + "^" + handle(volume))
}

// awaitUse waits until the Node reports the volume as attached and in use.
func (w *world) awaitUse(t *testing.T, volume, node string) {
	t.Helper()
	name := uniqueName(volume)
	w.MustAwait(testContext(t), t, node+" uses "+volume, func() bool {
		n := w.Node(node)
		return n != nil && kube.VolumeInUse(n, name) &&
			slices.ContainsFunc(n.Status.VolumesAttached, func(a v1.AttachedVolume) bool { return a.Name == name })
	})
}
