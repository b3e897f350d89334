package capacity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// act is one step of a script, which is drawn in advance.
type act struct {
	what        string
	zone, class string
	n           int
}

var genAct = rapid.Custom(func(t *rapid.T) act {
	return act{
		what: rapid.SampledFrom([]string{
			"segment", "no segment", "class", "no class", "capacity", "capacity", "fail", "heal", "delete", "add", "lose", "refuse", "forgive",
			"unknown segments", "refresh", "restart", "wait", "wait", "wait",
		}).Draw(t, "what"),
		zone:  rapid.SampledFrom([]string{"zone=a", "zone=b", "zone=c"}).Draw(t, "zone"),
		class: rapid.SampledFrom([]string{"x", "y"}).Draw(t, "class"),
		n:     rapid.IntRange(0, 4).Draw(t, "n"),
	}
})

var delays = []time.Duration{0, 10 * time.Millisecond, time.Second, 20 * time.Second, 10 * time.Minute}

// world is the state that a script has produced.
type world struct {
	segments map[string]bool
	classes  map[string]int
	made     int
}

func (w *world) play(r *fixture, a act) {
	switch a.what {
	case "segment", "no segment":
		w.segments[a.zone] = a.what == "segment"
		r.segments.set(nil, w.zones()...)
	case "unknown segments":
		r.segments.set(errors.New("not now"))
	case "class":
		if w.classes[a.class] == 0 {
			w.made++
			w.classes[a.class] = w.made
			r.class(a.class, func(c *storagev1.StorageClass) { c.UID = types.UID(fmt.Sprint(w.made)) })
		}
	case "no class":
		if w.classes[a.class] > 0 {
			w.classes[a.class] = 0
			r.deleteClass(a.class)
		}
	case "capacity":
		r.driver.set(func(d *fakeDriver) { d.available[a.zone] = int64(a.n) })
	case "fail":
		r.driver.set(func(d *fakeDriver) {
			d.answer = func(ctx context.Context, _, _ string, n int) (*csi.GetCapacityResponse, error) {
				if n%3 == 0 {
					<-ctx.Done()
				}
				if n%3 == 1 {
					panic("oh")
				}
				return nil, errDriver
			}
		})
	case "heal":
		r.driver.set(func(d *fakeDriver) { d.answer = nil })
	case "delete":
		for i, obj := range r.objects() {
			if r.c.cfg.isOurs(obj) && (i+a.n)%2 == 0 {
				fakeapi.Delete[storagev1.CSIStorageCapacity](r.api, namespace, obj.Name)
			}
		}
	case "add":
		r.add(object(a.zone, a.class, driverName, ManagedByCentral))
	case "lose":
		n := 0
		r.setFault(func(string) (before, after error) {
			if n++; n <= a.n {
				return nil, errors.New("connection reset")
			}
			return nil, nil
		})
	case "refuse":
		r.setFault(refuse(forbidden(), []string{"create", "patch", "delete", "list", "none"}[a.n]))
	case "forgive":
		r.setFault(nil)
	case "refresh":
		r.c.Refresh(a.class, zone(strings.TrimPrefix(a.zone, "zone=")))
	case "restart":
		r.restart()
	case "wait":
		r.advance(delays[a.n])
	}
}

func (w *world) zones() []string {
	var zones []string
	for z, is := range w.segments {
		if is {
			zones = append(zones, z)
		}
	}
	slices.Sort(zones)
	return zones
}

// After any script, each item ends up with one object that has the driver's value. Other controllers' objects
// are unchanged.
func TestInTheEndThereIsOneObjectForEachItem(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		script := rapid.SliceOfN(genAct, 1, 40).Draw(rt, "script")
		bubble(t, func(r *fixture) {
			other := r.add(object("zone=a", "x", driverName, "another"))
			w := &world{segments: map[string]bool{"zone=a": true}, classes: map[string]int{}}
			r.segments.set(nil, w.zones()...)
			r.start()
			for _, a := range script {
				w.play(r, a)
			}
			r.setFault(nil)
			r.driver.set(func(d *fakeDriver) { d.answer = nil })
			r.segments.set(nil, w.zones()...)
			r.advance(20 * time.Minute)
			want := []string{"zone=a x 1"} // the other's
			for _, z := range w.zones() {
				for class, uid := range w.classes {
					if uid > 0 {
						want = append(want, fmt.Sprintf("%s %s %d", z, class, r.driver.available[z]))
					}
				}
			}
			slices.Sort(want)
			if got := r.published(); !slices.Equal(got, want) {
				rt.Errorf("after %v the objects have %q, want %q", script, got, want)
			}
			if got := fakeapi.Get[storagev1.CSIStorageCapacity](r.api, namespace, other.Name); got == nil || got.ResourceVersion != other.ResourceVersion {
				rt.Errorf("the other's object is %v", got)
			}
			// And then it is quiet.
			before := r.writes()
			r.advance(5 * time.Minute)
			if n := r.writes() - before; n > 0 {
				rt.Errorf("%d writes without a cause", n)
			}
			if reports := r.reported(); len(reports) > 0 && reports[len(reports)-1] != "<nil>" {
				rt.Errorf("the last report is %q", reports[len(reports)-1])
			}
		})
	})
}
