package attach

import (
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// kk#124334: a publish that timed out may have worked, so that the other node
// waits for an unpublish of the first.
func TestKK124334_UncertainNodeIsUnpublishedBeforeAnother(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.driver.set(behaviour{effect: true, err: errTimeout})
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va1", "a", "n1"))
		r.advance(500 * time.Millisecond)
		r.driver.set(healthy)
		r.api.Add(va("va2", "a", "n2"))
		r.advance(10 * time.Millisecond)
		wantCalls(t, r, "publish h-a id-n1")
		r.deleteVA("va1")
		r.advance(10 * time.Second)
		wantCalls(t, r, "publish h-a id-n1") // which may still take effect
		r.advance(5 * time.Second)
		wantGone(t, r, "va1")
		wantAttached(t, r, "va2", true)
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1", "publish h-a id-n2")
	})
}

// ea#83, ea#215: a node that is gone is detached by the recorded ID, and only
// on the deletion of its VolumeAttachment.
func TestEA83_NodeGone(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		fakeapi.Delete[v1.Node](r.api, "", "n1")
		fakeapi.Delete[storagev1.CSINode](r.api, "", "n1")
		r.advance(10 * time.Minute)
		wantAttached(t, r, "va", true)
		r.mustDetach(t, "va")
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1")
	})
}

// ea#164, linstor-csi#52: no unpublish error counts as success, and retries back off.
func TestEA164_DetachErrorKeepsTheFinalizer(t *testing.T) {
	for _, err := range []*callError{{5, volume.OutcomeFinal, "not found"}, {13, volume.OutcomeUncertain, strings.Repeat("é", 5000) + "\xff"}} {
		t.Run(err.code.String(), func(t *testing.T) {
			r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
			r.test(t, func(t *testing.T) {
				r.attach("va", "a", "n1")
				r.driver.set(behaviour{err: err})
				r.deleteVA("va")
				r.api.Add(va("va2", "a", "n2"))
				r.advance(time.Hour)
				a := wantAttached(t, r, "va", true)
				if a.Status.DetachError == nil || len(a.Status.DetachError.Message) > 1024 || *a.Status.DetachError.ErrorCode != int32(err.code) {
					t.Errorf("detachError is %v", a.Status.DetachError)
				}
				if n := r.driver.count("unpublish"); n < 17 || n > 21 {
					t.Errorf("%d unpublishes in an hour, want a backoff up to %v", n, DefaultRetryIntervalMax)
				}
				wantAttached(t, r, "va2", false)
				r.driver.set(healthy)
				r.advance(10 * time.Minute)
				wantGone(t, r, "va")
				wantAttached(t, r, "va2", true)
			})
		})
	}
}

// ea#235: a volume whose PersistentVolume is gone is detached by what is
// recorded on its VolumeAttachment, even after a restart.
func TestEA235_PVGone(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), published("old", "nowhere", "n1", true))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		fakeapi.Edit(r.api, "", "a", func(o *v1.PersistentVolume) { o.Finalizers = nil })
		fakeapi.Delete[v1.PersistentVolume](r.api, "", "a")
		r.restart()
		r.deleteVA("va")
		r.deleteVA("old")
		r.advance(time.Hour)
		wantGone(t, r, "va")
		wantError(t, wantAttached(t, r, "old", true).Status.DetachError, "nowhere")
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1")
	})
}

// kk#141541: two VolumeAttachments of one volume and node share one publication.
func TestKK141541_TwoAttachmentsOfOneKey(t *testing.T) {
	second := rwoWithHandle("second", "h-a")
	r := newFixture(newFakeDriver("h-a"), rwo("a"), second, node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va1", "a", "n1")
		r.attach("va2", "second", "n1")
		if a := wantAttached(t, r, "va2", true); !slices.Contains(a.Finalizers, finalizer) || a.Annotations[volume.AnnotationNodeID] != "id-n1" {
			t.Errorf("attached without an intent: %v %v", a.Finalizers, a.Annotations)
		}
		r.mustDetach(t, "va1")
		wantCalls(t, r, "publish h-a id-n1")
		r.mustDetach(t, "va2")
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1")
	})
}

// Rook16956: a detach reports a missing secret, keeps the finalizer, and resumes when the secret returns.
func TestRook16956_SecretGoneAtDetach(t *testing.T) {
	p := rwo("a")
	p.Spec.CSI.ControllerPublishSecretRef = &v1.SecretReference{Namespace: "ns", Name: "s"}
	secret := &v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "s"}}
	r := newFixture(newFakeDriver("h-a"), p, node("n1"), secret)
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		fakeapi.Delete[v1.Secret](r.api, "ns", "s")
		r.deleteVA("va")
		r.advance(time.Hour)
		a := wantAttached(t, r, "va", true)
		wantError(t, a.Status.DetachError, "ns/s")
		wantCalls(t, r, "publish h-a id-n1")
		r.api.Add(&v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "s"}})
		r.advance(2 * secretRetryMax)
		wantGone(t, r, "va")
	})
}

func TestDetachedStatusIsRetried(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		a := va("va", "a", "n1")
		a.Finalizers = []string{"other/x"}
		r.api.Add(a)
		r.advance(time.Second)
		r.failPatches("volumeattachments", "status", 1)
		r.deleteVA("va")
		r.advance(time.Minute)
		wantAttached(t, r, "va", false)
	})
}

// A machine with two node names keeps the volume until its last VolumeAttachment is deleted.
func TestMachineUnderTwoNames(t *testing.T) {
	d := newFakeDriver()
	r := newFixture(d, pv("a", v1.ReadWriteMany), node("n1"))
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va1", "a", "n1"))
		r.advance(10 * time.Second)
		r.api.Add(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1-again"}})
		r.api.Add(csiNode("n1-again", "id-n1"))
		r.api.Add(va("va2", "a", "n1-again"))
		r.advance(10 * time.Second)
		wantAttached(t, r, "va2", true)
		r.deleteVA("va1")
		r.advance(10 * time.Second)
		if r.va("va1") != nil {
			t.Error("the VolumeAttachment of the old name stays")
		}
		wantAttached(t, r, "va2", true)
		wantCalls(t, r, "publish h-a id-n1", "publish h-a id-n1")
		r.restart()
		r.deleteVA("va2")
		r.advance(time.Minute)
		wantCalls(t, r, "publish h-a id-n1", "publish h-a id-n1", "unpublish h-a id-n1")
	})
}

// A publish for a machine's new name waits for the unpublish for its old name.
func TestMachineUnderTwoNamesOneCallAtATime(t *testing.T) {
	d := newFakeDriver()
	r := newFixture(d, pv("a", v1.ReadWriteMany), node("n1"))
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va1", "a", "n1"))
		r.advance(10 * time.Second)
		d.set(behaviour{effect: true, takes: 5 * time.Second})
		r.deleteVA("va1")
		r.advance(time.Second)
		r.api.Add(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1-again"}})
		r.api.Add(csiNode("n1-again", "id-n1"))
		r.api.Add(va("va2", "a", "n1-again"))
		r.advance(time.Minute)
		wantAttached(t, r, "va2", true)
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1", "publish h-a id-n1")
		wantPublished(t, r, "h-a", "id-n1", true)
	})
}

// A node that came back under another ID is unpublished by the old one.
func TestNodeCameBackUnderAnotherID(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		r.setNodeID("n1", "id-new")
		r.advance(time.Second)
		r.deleteVA("va")
		r.advance(time.Second)
		r.mustAttach(t, "va", "a", "n1")
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1", "publish h-a id-new")
	})
}

// A pod may use a volume that is reported as attached, so no other node gets the volume between the
// unpublish from a node's old ID and the publish to its new one.
func TestVolumeInUseStaysWithItsNodeUnderANewID(t *testing.T) {
	d := newFakeDriver("h-a")
	r := newListingFixture(d, nil, rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.mustAttach(t, "va1", "a", "n1")
		r.attach("va2", "a", "n2")
		d.setFor("publish", "id-new", behaviour{err: errRefused})
		r.setNodeID("n1", "id-new")
		d.alter("unpublish", "h-a", "id-n1")
		r.advance(time.Hour)
		wantAttached(t, r, "va2", false)

		d.set(healthy)
		r.advance(time.Hour)
		wantPublished(t, r, "h-a", "id-new", true)
		if n := d.count("unpublish"); n != 1 {
			t.Errorf("%d unpublish calls, want one for the old ID; calls:\n%s", n, d.log())
		}

		r.mustDetach(t, "va1")
		wantAttached(t, r, "va2", true)
	})
}
