package health

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestVolumesIndex(t *testing.T) {
	v := newVolumes()
	v.set("pv-1", "h")
	v.set("pv-2", "h")
	if diff := cmp.Diff([]string{"pv-1", "pv-2"}, v.of("h")); diff != "" {
		t.Fatal(diff)
	}
	if lost := v.set("pv-1", ""); lost != "" {
		t.Fatalf("lost %q while another volume stands for it", lost)
	}
	if lost := v.set("pv-2", "other"); lost != "h" {
		t.Fatalf("lost %q, want h", lost)
	}
	if lost := v.set("unknown", ""); lost != "" {
		t.Fatalf("lost %q", lost)
	}
}

func TestAttachmentsIndex(t *testing.T) {
	a := newAttachments()
	key := volume.Key{Handle: "h", Node: "n1"}
	a.put("va-1", attachment{key: key, attached: true})
	a.put("va-2", attachment{key: volume.Key{Handle: "h", Node: "n2"}, attached: false})
	a.put("va-3", attachment{key: volume.Key{Handle: "g", Node: "n1"}, attached: true})
	if diff := cmp.Diff([]string{"n1"}, a.nodesByHandle()["h"]); diff != "" {
		t.Fatal(diff)
	}
	if n := len(a.on("n1")); n != 2 {
		t.Fatalf("%d volumes on n1, want 2", n)
	}
	a.put("va-4", attachment{key: key, attached: true})
	if _, last := a.remove("va-1"); last {
		t.Fatal("last, though va-4 keeps the volume on the node")
	}
	if got, last := a.remove("va-4"); !last || got != key {
		t.Fatalf("removed %v, last %v", got, last)
	}
	if got, last := a.remove("va-4"); last || got == key {
		t.Fatal("removed twice")
	}
}

func TestBoundHandle(t *testing.T) {
	released := newPV("pv", "vol")
	released.Status.Phase = v1.VolumeReleased
	other := newPV("pv", "vol")
	other.Spec.CSI.Driver = "other"
	for name, c := range map[string]struct {
		pv   *v1.PersistentVolume
		want volume.Handle
	}{
		"bound": {newPV("pv", "vol"), "vol"}, "released": {released, ""}, "another driver": {other, ""},
		"no CSI": {&v1.PersistentVolume{}, ""}, "none": {nil, ""},
	} {
		if got := boundHandle(volume.OneDriver(driver), c.pv); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestSourceOf(t *testing.T) {
	inline := func(driver string) *v1.PersistentVolumeSpec { return &newPVFor(driver).Spec }
	for name, c := range map[string]struct {
		source storagev1.VolumeAttachmentSource
		pv     string
		handle volume.Handle
	}{
		"by name":                {storagev1.VolumeAttachmentSource{PersistentVolumeName: new("pv")}, "pv", ""},
		"inline":                 {storagev1.VolumeAttachmentSource{InlineVolumeSpec: inline(driver)}, "", "vol"},
		"inline, another driver": {storagev1.VolumeAttachmentSource{InlineVolumeSpec: inline("other")}, "", ""},
		"empty":                  {storagev1.VolumeAttachmentSource{}, "", ""},
	} {
		pv, handle := sourceOf(volume.OneDriver(driver), &storagev1.VolumeAttachment{Spec: storagev1.VolumeAttachmentSpec{Source: c.source}})
		if pv != c.pv || handle != c.handle {
			t.Errorf("%s: %q %q, want %q %q", name, pv, handle, c.pv, c.handle)
		}
	}
}

func newPVFor(driver string) *v1.PersistentVolume {
	pv := newPV("pv", "vol")
	pv.Spec.CSI.Driver = driver
	return pv
}
