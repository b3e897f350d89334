package hold

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A volume left the node, came back by a pod that tolerates the hold, and is fenced again: the
// report that it had left does not count for the second time.
func TestAVolumeThatIsFencedAgainNeedsANewReport(t *testing.T) {
	first, again := metav1.NewTime(time.Unix(1000, 0)), metav1.NewTime(time.Unix(2000, 0))
	value, err := volume.HoldRecord{Time: first, Volumes: []volume.HeldVolume{{PV: "a", Handle: "h-a", Time: first}}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	node := aNode(true, versioned, func(n *v1.Node) { n.Annotations = map[string]string{volume.HoldKey(driver): value} })
	e := Evidence{Clean: func(_ volume.Handle, _ string, since time.Time) bool { return since.Equal(first.Time) }}
	for _, now := range []metav1.Time{again, metav1.NewTime(again.Add(time.Hour))} { // the second changes nothing
		node = withHold(t, node, now, volume.HeldVolume{PV: "a", Handle: "h-a", Fenced: true})
		h := Of(node, driver)
		rec, err := h.Record, h.Err
		if err != nil {
			t.Fatal(err)
		}
		if since := rec.HeldSince(rec.Volumes[0]); !since.Equal(&again) || h.hasNoOldMount(rec.Volumes[0], e) {
			t.Errorf("held since %v, want %v, and clean: %v", since, again, h.hasNoOldMount(rec.Volumes[0], e))
		}
	}
}

func TestRemainingHold(t *testing.T) {
	fenced := volume.HeldVolume{PV: "a", Handle: "h-a", Fenced: true}
	evicted := volume.HeldVolume{PV: "a", Handle: "h-a"}
	booted := func(n *v1.Node) { n.Status.NodeInfo.BootID = "boot-2" }
	unfence := func(n *v1.Node) { n.Annotations = map[string]string{volume.AnnotationUnfence: "checked"} }
	left := func(v ...volume.HeldVolume) []volume.HeldVolume { return v }
	for name, tc := range map[string]struct {
		ready     bool
		node      []func(*v1.Node)
		vol       volume.HeldVolume
		unhealthy bool
		moving    bool
		denied    bool
		left      bool // as the node monitor has reported
		want      []volume.HeldVolume
	}{
		"fenced and in use":                {ready: true, node: []func(*v1.Node){use}, vol: fenced, want: left(fenced)},
		"fenced, not in use":               {ready: true, vol: fenced, want: left(fenced)},
		"fenced, moving":                   {ready: true, vol: fenced, moving: true, want: left(fenced)},
		"fenced, booted, not ready":        {node: []func(*v1.Node){use, booted}, vol: fenced, want: left(evicted)},
		"fenced, booted, ready":            {ready: true, node: []func(*v1.Node){booted}, vol: fenced},
		"fenced, booted, unhealthy":        {ready: true, node: []func(*v1.Node){booted}, vol: fenced, unhealthy: true, want: left(evicted)},
		"fenced, booted, moving":           {ready: true, node: []func(*v1.Node){booted}, vol: fenced, moving: true, want: left(fenced)},
		"fenced, annotated":                {ready: true, node: []func(*v1.Node){use, unfence}, vol: fenced},
		"fenced, annotated, unhealthy":     {ready: true, node: []func(*v1.Node){use, unfence}, vol: fenced, unhealthy: true},
		"fenced, annotated, moving":        {ready: true, node: []func(*v1.Node){unfence}, vol: fenced, moving: true, want: left(fenced)},
		"fenced, left the node":            {ready: true, vol: fenced, left: true},
		"fenced, left the node, unhealthy": {ready: true, vol: fenced, left: true, unhealthy: true, want: left(evicted)},
		"fenced, left it, moving":          {ready: true, vol: fenced, left: true, moving: true, want: left(fenced)},
		"evicted and in use":               {ready: true, node: []func(*v1.Node){use}, vol: evicted},
		"evicted and unhealthy":            {ready: true, vol: evicted, unhealthy: true, want: left(evicted)},
		"evicted, unhealthy, annotated":    {ready: true, node: []func(*v1.Node){unfence}, vol: evicted, unhealthy: true},
		"evicted, annotated, not ready":    {node: []func(*v1.Node){unfence}, vol: evicted},
		"evicted and recovered":            {ready: true, vol: evicted},
		"evicted, not ready":               {vol: evicted, want: left(evicted)},
		"evicted, moving":                  {ready: true, vol: evicted, moving: true, want: left(evicted)},
		"denied and unhealthy":             {ready: true, vol: evicted, unhealthy: true, denied: true},
		"denied and fenced":                {ready: true, vol: fenced, denied: true, want: left(fenced)},
		"the volume is gone":               {ready: true, vol: volume.HeldVolume{PV: "a", Fenced: true}},
	} {
		t.Run(name, func(t *testing.T) {
			rec := volume.HoldRecord{BootID: "boot-1", Volumes: []volume.HeldVolume{tc.vol}}
			e := Evidence{
				Recovered: func(volume.Handle, string) bool { return !tc.unhealthy },
				Clean:     func(volume.Handle, string, time.Time) bool { return tc.left },
			}
			setIf := func(is bool) sets.Set[string] { return map[bool]sets.Set[string]{true: sets.New("a")}[is] }
			e.Moving, e.Denied = setIf(tc.moving), setIf(tc.denied)
			value, err := rec.Encode()
			if err != nil {
				t.Fatal(err)
			}
			h := Of(aNode(tc.ready, append(tc.node, recorded(value))...), driver)
			got := h.remaining(e)
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("left (-want +got):\n%s", diff)
			}
			if !slices.Equal(h.Record.Volumes, []volume.HeldVolume{tc.vol}) {
				t.Error("the record that was passed is changed")
			}
		})
	}
}

func TestUnfenceStaysForTheOtherDriver(t *testing.T) {
	other, err := volume.HoldRecord{Volumes: []volume.HeldVolume{{PV: "x"}}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	node := aNode(true, func(n *v1.Node) {
		n.Annotations = map[string]string{volume.HoldKey(driver): other, volume.HoldKey("other"): other}
	})
	if Of(node, driver).unfenceDone(nil) {
		t.Error("the other driver still holds a volume here")
	}
	delete(node.Annotations, volume.HoldKey("other"))
	if !Of(node, driver).unfenceDone(nil) {
		t.Error("no driver needs the annotation, and it stays")
	}
	if Of(node, driver).unfenceDone([]volume.HeldVolume{{PV: "a"}}) {
		t.Error("a volume that is being moved still needs the annotation")
	}
}

func TestDecide(t *testing.T) {
	unfence, cutOff := annotated(volume.AnnotationUnfence, "checked"), annotated(CutOffKey(driver), "{}")
	for name, tc := range map[string]struct {
		node         *v1.Node
		idle, moving Action
	}{
		"no Node":                     {nil, Keep, Keep},
		"no hold":                     {aNode(true), Keep, Keep},
		"only the taint":              {aNode(true, tainted), Release, Release},
		"recovered":                   {aNode(true, recorded(evictedRecord)), Release, Keep},
		"fenced":                      {aNode(true, recorded(fencedRecord)), Keep, Keep},
		"fenced, annotated":           {aNode(true, recorded(fencedRecord), unfence), Release, DelayUnfence},
		"fenced, annotated no":        {aNode(true, recorded(fencedRecord), annotated(volume.AnnotationUnfence, "no")), RefuseUnfence, RefuseUnfence},
		"unreadable":                  {aNode(true, recorded("{")), ReportUnreadable, ReportUnreadable},
		"unreadable, annotated":       {aNode(true, recorded("{"), unfence), Release, ReportUnreadable},
		"no hold, annotated":          {aNode(true, unfence), DropUnfence, DropUnfence},
		"cut off, annotated":          {aNode(true, cutOff, unfence), DropUnfence, Keep},
		"another driver's, annotated": {aNode(true, annotated(volume.HoldKey("other"), fencedRecord), unfence), Keep, Keep},
	} {
		idle, _ := Of(tc.node, driver).Decide(Evidence{})
		moving, _ := Of(tc.node, driver).Decide(Evidence{Moving: sets.New("a")})
		if idle != tc.idle || moving != tc.moving {
			t.Errorf("%s: got %d, and %d during a move; want %d and %d", name, idle, moving, tc.idle, tc.moving)
		}
	}
}
