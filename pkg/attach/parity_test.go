package attach

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// parity is a case from external-attacher's unit tests that no other test in this package covers.
type parity struct {
	objs   []runtime.Object
	config func(*Config)
	do     func(t *testing.T, r *fixture)
}

func runParity(t *testing.T, cases map[string]parity) {
	t.Helper()
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(newFakeDriver("h-a"), c.objs)
				r.config = c.config
				r.run(t, func(t *testing.T) { c.do(t, r) })
			})
		})
	}
}

func readOnly(p *v1.PersistentVolume) *v1.PersistentVolume {
	p.Spec.CSI.ReadOnly = true
	return p
}

func withCapabilities(caps Capabilities) func(*Config) {
	return func(cfg *Config) { cfg.Capabilities = func() Capabilities { return caps } }
}

func emptySecret(p *v1.PersistentVolume) []runtime.Object {
	p.Spec.CSI.ControllerPublishSecretRef = &v1.SecretReference{Namespace: "ns", Name: "s"}
	return []runtime.Object{p, &v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "s"}}}
}

func TestParityAttach(t *testing.T) {
	deleting := rwo("a")
	deleting.Finalizers, deleting.DeletionTimestamp = []string{"example.com/keeps"}, &metav1.Time{Time: time.Now()}
	without := csiNode("n1", "id-n1")
	without.Spec.Drivers[0].Name = "other.csi.example.com"
	runParity(t, map[string]parity{
		"read-only where the driver can": {objects(readOnly(rwo("a")), node("n1")), withCapabilities(Capabilities{PublishReadOnly: true}), func(t *testing.T, r *fixture) {
			r.mustAttach(t, "va", "a", "n1")
			if !r.driver.requests[0].Readonly {
				t.Error("published for writing")
			}
		}},
		"read-only where the driver cannot": {objects(readOnly(rwo("a")), node("n1")), nil, func(t *testing.T, r *fixture) {
			r.mustAttach(t, "va", "a", "n1")
			if r.driver.requests[0].Readonly {
				t.Error("the driver was asked for what it has no capability for")
			}
		}},
		"read-only and written into the attachment": {objects(node("n1"), &v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "s"}}), withCapabilities(Capabilities{PublishReadOnly: true}), func(t *testing.T, r *fixture) {
			a := inlineVA("va", "h-a", "n1")
			a.Spec.Source.InlineVolumeSpec.CSI.ReadOnly = true
			a.Spec.Source.InlineVolumeSpec.CSI.VolumeAttributes = map[string]string{"pool": "fast"}
			r.api.Add(a)
			r.advance(time.Second)
			wantAttached(t, r, "va", true)
			if q := r.driver.requests[0]; !q.Readonly || q.VolumeContext["pool"] != "fast" || len(q.Secrets) != 0 {
				t.Errorf("request %v", q)
			}
		}},
		"an empty secret": {objects(emptySecret(rwo("a")), node("n1")), nil, func(t *testing.T, r *fixture) {
			r.mustAttach(t, "va", "a", "n1")
			r.mustDetach(t, "va")
			if len(r.driver.secrets[0])+len(r.driver.secrets[1]) != 0 {
				t.Errorf("secrets %v", r.driver.secrets)
			}
		}},
		"a volume that is being deleted": {objects(deleting, node("n1"), va("va", "a", "n1")), nil, func(t *testing.T, r *fixture) {
			r.advance(time.Minute)
			a := wantAttached(t, r, "va", false)
			if e := a.Status.AttachError; e == nil || !strings.Contains(e.Message, "is being deleted") || e.ErrorCode != nil {
				t.Errorf("attachError %v", e)
			}
			if len(a.Finalizers) > 0 || slices.Contains(r.pv("a").Finalizers, finalizer) {
				t.Error("finalizers were written")
			}
			wantCalls(t, r)
		}},
		"a node without the driver": {objects(rwo("a"), without, va("va", "a", "n1")), nil, func(t *testing.T, r *fixture) {
			r.advance(time.Minute)
			wantError(t, wantAttached(t, r, "va", false).Status.AttachError, "no node ID for driver")
		}},
		"the volume's finalizer cannot be written at first": {objects(rwo("a"), node("n1")), nil, func(t *testing.T, r *fixture) {
			r.failPatches("persistentvolumes", "", 2)
			r.api.Add(va("va", "a", "n1"))
			r.advance(time.Second / 2)
			wantCalls(t, r)
			r.advance(10 * time.Second)
			wantAttached(t, r, "va", true)
			wantCalls(t, r, "publish h-a id-n1")
		}},
		"the intent cannot be written at first": {objects(rwo("a"), node("n1")), nil, func(t *testing.T, r *fixture) {
			r.failPatches("volumeattachments", "", 2)
			r.api.Add(va("va", "a", "n1"))
			r.advance(time.Second / 2)
			wantCalls(t, r)
			r.advance(10 * time.Second)
			wantAttached(t, r, "va", true)
			wantCalls(t, r, "publish h-a id-n1")
		}},
		"the error about an unknown volume cannot be written at first": {objects(node("n1")), nil, func(t *testing.T, r *fixture) {
			r.failPatches("volumeattachments", "status", 2)
			r.api.Add(va("va", "none", "n1"))
			r.advance(time.Minute)
			wantError(t, wantAttached(t, r, "va", false).Status.AttachError, "none does not exist")
			if n := r.api.Served("patch", "volumeattachments/status"); n != 1 {
				t.Errorf("written %d times", n)
			}
		}},
		"another driver's": {objects(rwo("a"), node("n1")), nil, func(t *testing.T, r *fixture) {
			a := va("va", "a", "n1")
			a.Spec.Attacher = "other.csi.example.com"
			r.api.Add(a)
			r.advance(time.Minute)
			wantCalls(t, r)
		}},
		"metadata of others": {objects(rwo("a"), node("n1")), nil, func(t *testing.T, r *fixture) {
			r.mustAttach(t, "va", "a", "n1")
			writes := r.vaPatches()
			for _, change := range []func(*storagev1.VolumeAttachment){
				func(a *storagev1.VolumeAttachment) { a.Labels = map[string]string{"a": "b"} },
				func(a *storagev1.VolumeAttachment) { a.Annotations["a"] = "b" },
				func(a *storagev1.VolumeAttachment) { a.Finalizers = append(a.Finalizers, "example.com/keeps") },
				func(a *storagev1.VolumeAttachment) { a.Status.DetachError = &storagev1.VolumeError{Message: "old"} },
				func(a *storagev1.VolumeAttachment) { a.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: "x"}} },
			} {
				fakeapi.Edit(r.api, "", "va", change)
				r.advance(time.Minute)
			}
			wantCalls(t, r, "publish h-a id-n1")
			if n := r.vaPatches(); n != writes {
				t.Errorf("%d writes in answer", n-writes)
			}
			r.deleteVA("va")
			r.advance(time.Second)
			a := wantAttached(t, r, "va", false)
			if !slices.Equal(a.Finalizers, []string{"example.com/keeps"}) || a.Status.DetachError != nil || len(a.Status.AttachmentMetadata) > 0 {
				t.Errorf("detached, and it says %v %v", a.Finalizers, a.Status)
			}
		}},
	})
}

func TestParityDetach(t *testing.T) {
	deleted := func(change func(*storagev1.VolumeAttachment)) *storagev1.VolumeAttachment {
		a := published("va", "a", "n1", true)
		a.DeletionTimestamp = &metav1.Time{Time: time.Now()}
		change(a)
		return a
	}
	runParity(t, map[string]parity{
		"detached already": {objects(rwo("a"), node("n1"), deleted(func(a *storagev1.VolumeAttachment) { a.Finalizers = []string{"example.com/keeps"} })), nil, func(t *testing.T, r *fixture) {
			r.advance(time.Minute)
			wantCalls(t, r)
			if n := r.vaPatches(); n != 0 {
				t.Errorf("%d writes", n)
			}
		}},
		"by the annotation, though the node has another ID now": {objects(rwo("a"), csiNode("n1", "id-new"), deleted(func(*storagev1.VolumeAttachment) {})), nil, func(t *testing.T, r *fixture) {
			r.advance(time.Minute)
			wantGone(t, r, "va")
			wantCalls(t, r, "unpublish h-a id-n1")
		}},
		"without annotation, by the node": {objects(rwo("a"), csiNode("n1", "id-now"), deleted(func(a *storagev1.VolumeAttachment) { a.Annotations = nil })), nil, func(t *testing.T, r *fixture) {
			r.advance(time.Minute)
			wantGone(t, r, "va")
			wantCalls(t, r, "unpublish h-a id-now")
		}},
		"without annotation and node": {objects(rwo("a"), deleted(func(a *storagev1.VolumeAttachment) { a.Annotations = nil })), nil, func(t *testing.T, r *fixture) {
			r.advance(time.Hour)
			wantError(t, wantAttached(t, r, "va", true).Status.DetachError, "not recorded")
			wantCalls(t, r)
			r.api.Add(csiNode("n1", "id-now"))
			r.advance(time.Second)
			wantGone(t, r, "va")
		}},
		"an empty source": {objects(node("n1"), deleted(func(a *storagev1.VolumeAttachment) { a.Spec.Source = storagev1.VolumeAttachmentSource{} })), nil, func(t *testing.T, r *fixture) {
			r.advance(time.Hour)
			wantError(t, wantAttached(t, r, "va", true).Status.DetachError, "exactly one")
			wantCalls(t, r)
		}},
		"the error about an unknown volume cannot be written at first": {objects(node("n1"), deleted(func(*storagev1.VolumeAttachment) {})), nil, func(t *testing.T, r *fixture) {
			r.failPatches("volumeattachments", "status", 2)
			r.advance(time.Hour)
			wantError(t, wantAttached(t, r, "va", true).Status.DetachError, "a does not exist")
		}},
		"the finalizer cannot be removed at first": {objects(rwo("a"), node("n1")), nil, func(t *testing.T, r *fixture) {
			r.mustAttach(t, "va", "a", "n1")
			r.failPatches("volumeattachments", "", 3)
			r.deleteVA("va")
			r.advance(time.Minute)
			wantGone(t, r, "va")
			wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1")
		}},
		"times out": {objects(rwo("a"), node("n1")), nil, func(t *testing.T, r *fixture) {
			r.mustAttach(t, "va", "a", "n1")
			r.driver.set(behaviour{err: errTimeout})
			r.deleteVA("va")
			r.advance(10 * time.Second)
			if a := wantAttached(t, r, "va", true); a.Status.DetachError == nil || !slices.Contains(a.Finalizers, finalizer) {
				t.Errorf("%v %v", a.Finalizers, a.Status)
			}
			r.driver.set(healthy)
			r.advance(time.Minute)
			wantGone(t, r, "va")
		}},
		"trivial: another driver's, and a write that fails": {objects(va("va", "a", "n1")), func(cfg *Config) { cfg.Trivial, cfg.Driver = true, nil }, func(t *testing.T, r *fixture) {
			r.failPatches("volumeattachments", "status", 2)
			other := va("other", "a", "n1")
			other.Spec.Attacher = "other.csi.example.com"
			r.api.Add(other)
			r.api.Add(va("late", "a", "n1"))
			r.advance(time.Minute)
			wantAttached(t, r, "va", true)
			wantAttached(t, r, "late", true)
			wantAttached(t, r, "other", false)
		}},
	})
}

func TestParityAccessModes(t *testing.T) {
	const rwx, rox, once, oncePod = v1.ReadWriteMany, v1.ReadOnlyMany, v1.ReadWriteOnce, v1.ReadWriteOncePod
	type modes = []v1.PersistentVolumeAccessMode
	const none = csi.VolumeCapability_AccessMode_UNKNOWN
	for _, c := range []struct {
		modes modes
		// plain is the expected mode without SINGLE_NODE_MULTI_WRITER, and finer the mode with it.
		plain, finer csi.VolumeCapability_AccessMode_Mode
	}{
		{modes{rwx}, csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER, csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER},
		{modes{rox}, csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY, csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY},
		{modes{once}, csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER},
		{modes{oncePod}, csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER},
		{modes{rwx, rox, once}, csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER, csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER},
		{modes{rox, once}, none, none},
		{modes{rox, oncePod}, none, none},
		{modes{once, oncePod}, none, none},
		{nil, none, none},
	} {
		for finer, want := range map[bool]csi.VolumeCapability_AccessMode_Mode{false: c.plain, true: c.finer} {
			got, err := csirequest.CapabilityOf(pv("a", c.modes...), "", finer)
			if (err != nil) != (want == none) || got.GetAccessMode().GetMode() != want {
				t.Errorf("%v, finer %v: %v, %v; want %v", c.modes, finer, got, err, want)
			}
		}
	}
	p := rwo("a")
	for want, change := range map[string]func(){
		"ext4": func() {}, "xfs": func() { p.Spec.CSI.FSType = "xfs" },
	} {
		p.Spec.CSI.FSType = ""
		change()
		got, err := csirequest.CapabilityOf(p, "ext4", false)
		if err != nil || got.GetMount().GetFsType() != want {
			t.Errorf("fsType %v, %v; want %s", got, err, want)
		}
	}
	block := v1.PersistentVolumeBlock
	p.Spec.VolumeMode = &block
	if got, err := csirequest.CapabilityOf(p, "ext4", false); err != nil || got.GetBlock() == nil {
		t.Errorf("a block volume: %v, %v", got, err)
	}
}

func TestParityFinalizers(t *testing.T) {
	for driver, want := range map[string]string{
		"csi.example.com": "external-attacher/csi-example-com", "UPPER_case.1": "external-attacher/UPPER-case-1",
		"ends.with.dot.": "external-attacher/ends-with-dot-X", "plain": "external-attacher/plain",
	} {
		if got := FinalizerName(driver); got != want {
			t.Errorf("FinalizerName(%s) = %s, want %s", driver, got, want)
		}
	}
	ours := func(more ...string) *v1.PersistentVolume {
		p := rwo("a")
		p.Finalizers = append(more, finalizer, "example.com/last")
		return p
	}
	foreign := ours()
	foreign.Spec.CSI.Driver, foreign.Finalizers = "other.csi.example.com", []string{"external-attacher/other-csi-example-com"}
	remove := func(r *fixture) { fakeapi.Delete[v1.PersistentVolume](r.api, "", "a"); r.advance(time.Second) }
	want := func(t *testing.T, r *fixture, finalizers ...string) {
		t.Helper()
		if p := r.pv("a"); p == nil || !slices.Equal(p.Finalizers, finalizers) {
			t.Errorf("PersistentVolume %v, want it with %v", p, finalizers)
		}
	}
	runParity(t, map[string]parity{
		"deleted, unused": {objects(ours("example.com/first")), nil, func(t *testing.T, r *fixture) {
			remove(r)
			want(t, r, "example.com/first", "example.com/last")
		}},
		"deleted before we came": {objects(ours()), nil, func(t *testing.T, r *fixture) {
			r.stop()
			remove(r)
			r.start()
			want(t, r, "example.com/last")
		}},
		"not deleted": {objects(ours(), node("n1")), nil, func(t *testing.T, r *fixture) {
			r.mustAttach(t, "va", "a", "n1")
			r.deleteVA("va")
			r.advance(time.Minute)
			want(t, r, finalizer, "example.com/last")
		}},
		"deleted, in use": {objects(ours(), node("n1")), nil, func(t *testing.T, r *fixture) {
			r.mustAttach(t, "va", "a", "n1")
			remove(r)
			r.advance(time.Hour)
			want(t, r, finalizer, "example.com/last")
			r.deleteVA("va")
			r.advance(time.Second)
			want(t, r, "example.com/last")
		}},
		"the write fails at first": {objects(ours()), nil, func(t *testing.T, r *fixture) {
			r.failPatches("persistentvolumes", "", 3)
			remove(r)
			want(t, r, finalizer, "example.com/last")
			r.advance(time.Minute)
			want(t, r, "example.com/last")
		}},
		"of another driver": {objects(foreign), nil, func(t *testing.T, r *fixture) {
			remove(r)
			want(t, r, "external-attacher/other-csi-example-com")
		}},
	})
}

// After a rollback of CSI migration, the finalizer is removed with the last VolumeAttachment.
func TestParityMigrationIsRolledBack(t *testing.T) {
	r := newMigratedFixture(newFakeDriver(), gcePV("pv"))
	r.test(t, func(t *testing.T) {
		a := va("va", "pv", "n1")
		a.Spec.Attacher = gceDriver
		r.api.Add(a)
		r.advance(time.Second)
		wantAttached(t, r, "va", true)
		back := func(o *v1.PersistentVolume) { o.Annotations = map[string]string{"other": "thing"} }
		fakeapi.Edit(r.api, "", "pv", back)
		r.advance(time.Minute)
		if f := r.pv("pv").Finalizers; !slices.Contains(f, FinalizerName(gceDriver)) {
			t.Errorf("finalizers %v while it is attached", f)
		}
		if a := r.va("va"); a.Annotations[volume.AnnotationNodeID] == "" {
			t.Error("no intent")
		}
		r.mustDetach(t, "va")
		if f := r.pv("pv").Finalizers; len(f) != 0 {
			t.Errorf("finalizers %v after the way back to the in-tree plugin", f)
		}
	})
}
