package hold

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodepatch"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// apply returns node with the patch applied.
func apply(t *testing.T, node *v1.Node, p *nodepatch.Patch) *v1.Node {
	t.Helper()
	out, err := tryApply(t, node, p)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func tryApply(t *testing.T, node *v1.Node, p *nodepatch.Patch) (*v1.Node, error) {
	api := fakeapi.New()
	if err := api.Tracker().Add(node); err != nil { // unlike api.Add, this keeps the resource version
		t.Fatal(err)
	}
	return p.Apply(t.Context(), api.CoreV1().Nodes())
}

// withHold returns node with the volumes added to its hold.
func withHold(t *testing.T, node *v1.Node, now metav1.Time, volumes ...volume.HeldVolume) *v1.Node {
	t.Helper()
	p, err := Of(node, driver).Extend(volumes, now)
	if err != nil {
		t.Fatal(err)
	}
	return apply(t, node, p)
}

func versioned(n *v1.Node) { n.ResourceVersion = "7" }

func holds(node *v1.Node, driver string, pvs []string, fenced bool) bool {
	if fenced {
		return Of(node, driver).CoversAsFenced(pvs)
	}
	return Of(node, driver).Covers(pvs)
}

func at(minute int) metav1.Time { return metav1.Unix(int64(60*minute), 0) }

// Concurrent changes survive, and conflict only if they touch the same fields.
func TestHoldIsBoundToWhatItReplaces(t *testing.T) {
	key := volume.HoldKey(driver)
	bare := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", UID: "u", ResourceVersion: "7"}}
	full := aNode(true, versioned, func(n *v1.Node) { n.Annotations = map[string]string{"x/y": "1"} })
	for name, tc := range map[string]struct {
		node    *v1.Node
		change  func(*v1.Node)
		refused bool
	}{
		"a bare node":            {bare, func(*v1.Node) {}, false},
		"a new version":          {full, func(n *v1.Node) { n.ResourceVersion = "8" }, false},
		"volumes in use":         {full, func(n *v1.Node) { n.Status.VolumesInUse = []v1.UniqueVolumeName{"v"} }, false},
		"an annotation":          {full, func(n *v1.Node) { n.Annotations["x/y"] = "2" }, false},
		"first annotation":       {bare, func(n *v1.Node) { n.Annotations = map[string]string{"x": "1"} }, true},
		"first taint":            {bare, func(n *v1.Node) { n.Spec.Taints = []v1.Taint{{Key: "k"}} }, true},
		"another taint":          {full, func(n *v1.Node) { n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: "k"}) }, true},
		"a taint less":           {full, func(n *v1.Node) { n.Spec.Taints = nil }, true},
		"a record of the hold":   {full, func(n *v1.Node) { n.Annotations[key] = "{}" }, true},
		"another node, one name": {full, func(n *v1.Node) { n.UID = "other" }, true},
	} {
		t.Run(name, func(t *testing.T) {
			patch, err := Of(tc.node, driver).Extend([]volume.HeldVolume{{PV: "a", Handle: "h-a"}}, metav1.Unix(100, 0))
			if err != nil {
				t.Fatal(err)
			}
			changed := tc.node.DeepCopy()
			tc.change(changed)
			got, err := tryApply(t, changed, patch)
			if (err != nil) != tc.refused {
				t.Fatalf("applied with error %v", err)
			}
			if err != nil {
				return
			}
			if !holds(got, driver, []string{"a"}, false) || len(got.Spec.Taints) != len(changed.Spec.Taints)+1 ||
				got.Annotations["x/y"] != changed.Annotations["x/y"] {
				t.Errorf("the node became %+v", got)
			}
		})
	}
}

// A release depends on the Node's status, which may have changed.
func TestReleaseIsBoundToTheVersion(t *testing.T) {
	heldNode := withHold(t, aNode(true, versioned), metav1.Unix(100, 0), volume.HeldVolume{PV: "a"})
	release, err := Of(heldNode, driver).Reduce(nil)
	if err != nil {
		t.Fatal(err)
	}
	if Exists(apply(t, heldNode, release), driver) {
		t.Error("still held")
	}
	heldNode.ResourceVersion = "8"
	if _, err := tryApply(t, heldNode, release); err == nil {
		t.Error("released although the node changed")
	}
}

func TestExtend(t *testing.T) {
	now := metav1.Unix(100, 0)
	node := aNode(true, versioned)
	if holds(node, driver, []string{"a"}, false) {
		t.Error("a fresh node is held")
	}
	one := withHold(t, node, now, volume.HeldVolume{PV: "a", Handle: "h-a"})
	if !holds(one, driver, []string{"a"}, false) || holds(one, driver, []string{"a"}, true) || holds(one, driver, []string{"a", "b"}, false) {
		t.Errorf("held wrongly: %+v", one)
	}
	if one.Spec.Taints[0] != node.Spec.Taints[0] || len(one.Spec.Taints) != 2 {
		t.Errorf("taints %v", one.Spec.Taints)
	}
	two := withHold(t, one, now, volume.HeldVolume{PV: "b", Handle: "h-b", Fenced: true})
	if !holds(two, driver, []string{"a", "b"}, false) || !holds(two, driver, []string{"b"}, true) || len(two.Spec.Taints) != 2 {
		t.Errorf("held wrongly: %+v", two)
	}
	again := withHold(t, two, now, volume.HeldVolume{PV: "b", Handle: "h-b"})
	if !holds(again, driver, []string{"b"}, true) {
		t.Error("a fenced volume lost its fence by being held again")
	}
	booted := two.DeepCopy()
	booted.Status.NodeInfo.BootID = "boot-2"
	booted = withHold(t, booted, now, volume.HeldVolume{PV: "c", Handle: "h-c", Fenced: true})
	if holds(booted, driver, []string{"b"}, true) || !holds(booted, driver, []string{"c"}, true) {
		t.Error("what was fenced before the boot is still unclean")
	}
	if two.Annotations[volume.AnnotationUnfence] != "" || holds(aNode(true), driver, nil, false) {
		t.Error("a node without taint counts as held")
	}
}

func TestExtendRefusesWhatItCannotRead(t *testing.T) {
	node := aNode(true, func(n *v1.Node) { n.Annotations = map[string]string{volume.HoldKey(driver): "garbage"} })
	if _, err := Of(node, driver).Extend([]volume.HeldVolume{{PV: "a"}}, metav1.Now()); err == nil {
		t.Error("overwrote a record that it could not read")
	}
}

func TestExtendRemovesAStaleUnfenceAnnotation(t *testing.T) {
	node := aNode(true, versioned, func(n *v1.Node) { n.Annotations = map[string]string{volume.AnnotationUnfence: "last year"} })
	if got := withHold(t, node, metav1.Now(), volume.HeldVolume{PV: "a", Fenced: true}); got.Annotations[volume.AnnotationUnfence] != "" {
		t.Error("an annotation from before the hold would release it")
	}
}

// A new leader uses these times to decide how long each volume stays suspect.
func TestEachHeldVolumeHasItsTime(t *testing.T) {
	node := aNode(false, versioned)
	for i, pv := range []string{"a", "b"} {
		node = withHold(t, node, at(i), volume.HeldVolume{PV: pv})
	}
	h := Of(node, driver)
	rec, err := h.Record, h.Err
	if err != nil || len(rec.Volumes) != 2 {
		t.Fatal(rec, err)
	}
	for i, v := range rec.Volumes {
		if since, want := rec.HeldSince(v), at(i); !since.Equal(&want) {
			t.Errorf("%s is held since %v, want %v", v.PV, since, want)
		}
	}
}

func TestReleasePatchLeavesForeignTaints(t *testing.T) {
	node := aNode(true, versioned, func(n *v1.Node) {
		n.Annotations = map[string]string{volume.HoldKey(driver): "{}", "keep": "me"}
		n.Spec.Taints = append(n.Spec.Taints,
			v1.Taint{Key: volume.HoldKey(driver), Effect: v1.TaintEffectNoSchedule},
			v1.Taint{Key: volume.HoldKey("other.example.com"), Effect: v1.TaintEffectNoSchedule},
			v1.Taint{Key: volume.HoldKey(driver), Effect: v1.TaintEffectNoExecute})
	})
	patch, err := Of(node, driver).Reduce(nil)
	if err != nil {
		t.Fatal(err)
	}
	got := apply(t, node, patch)
	want := []v1.Taint{node.Spec.Taints[0], node.Spec.Taints[2], node.Spec.Taints[3]}
	if diff := cmp.Diff(want, got.Spec.Taints); diff != "" || got.Annotations["keep"] != "me" {
		t.Errorf("taints (-want +got):\n%s annotations %v", diff, got.Annotations)
	}
}
