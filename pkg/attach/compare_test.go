package attach

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

type publications = map[volume.Handle][]string

// comparing is a rig whose driver tells where its volumes are published.
func comparing(d *fakeDriver, change func(*Config), objs ...any) *rig {
	r := newRig(d, objs...)
	r.config = func(cfg *Config) {
		cfg.Evidence = d
		cfg.Capabilities = func() Capabilities { return Capabilities{TellsPublished: true} }
		if change != nil {
			change(cfg)
		}
	}
	return r
}

// ea#291: what the driver lists as attached is published once, and what was
// attached while the list was read is not missed in it.
func TestEA291_ListedIsNotPublishedAgain(t *testing.T) {
	d := newFakeDriver("h-a")
	r := comparing(d, nil, rwo("a"), rwo("b"), node("n1"))
	d.setList(func(_ context.Context, truth publications) (publications, error) {
		time.Sleep(30 * time.Second) // what follows happens meanwhile
		truth["h-b"] = nil
		return truth, nil
	})
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		r.settle(DefaultEvidenceInterval) // the first list begins
		for range 4 {
			r.settle(10 * time.Second)
			r.api.Add(va("vb", "b", "n1"))
			r.settle(DefaultEvidenceInterval + 20*time.Second)
			r.deleteVA("vb")
		}
		if d.listed() < 3 {
			t.Fatalf("%d lists", d.listed())
		}
		if n := strings.Count(d.log(), "publish h-a id-n1"); n != 1 {
			t.Errorf("%d publishes of what is attached", n)
		}
		if n := strings.Count("\n"+d.log(), "\npublish h-b"); n != 4 {
			t.Errorf("%d publishes of what came and went 4 times", n)
		}
	})
}

// A list that began before a call ended counts neither for nor against it.
func TestListThatBeganBeforeACallEnded(t *testing.T) {
	d := newFakeDriver("h-a", "h-b")
	r := comparing(d, nil, rwo("a"), rwo("b"), node("n1"))
	d.setList(func(_ context.Context, truth publications) (publications, error) {
		truth["h-b"] = slices.Clip(truth["h-b"]) // nowhere, where it is not known yet
		time.Sleep(10 * time.Second)
		return truth, nil
	})
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		r.settle(DefaultEvidenceInterval) // the first list begins
		r.api.Add(va("vb", "b", "n1"))
		r.settle(10 * time.Second) // and ends
		d.alter("unpublish", "h-b", "id-n1")
		r.settle(DefaultEvidenceInterval + 10*time.Second)
		if n := d.listed(); n != 2 || d.has("h-b", "id-n1") {
			t.Fatalf("published again after %d lists", n)
		}
		r.settle(DefaultEvidenceInterval + 10*time.Second)
		wantPublished(t, r, "h-b", "id-n1", true)
	})
}

// What the storage has lost is published again, and is never said to be detached
// meanwhile.
func TestLostPublicationIsMadeAgain(t *testing.T) {
	d := newFakeDriver("h-a")
	r := comparing(d, nil, rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		d.alter("unpublish", "h-a", "id-n1")
		r.settle(DefaultEvidenceInterval)
		if d.has("h-a", "id-n1") {
			t.Fatal("one list was enough")
		}
		r.settle(DefaultEvidenceInterval)
		wantPublished(t, r, "h-a", "id-n1", true)
		wantAttached(t, r, "va", true)
	})
}

// ea#416, vsphere#2534: a driver that lists other IDs than it is called with is
// not called every minute.
func TestEA416_ContradictionIsDamped(t *testing.T) {
	d := newFakeDriver("h-a")
	r := comparing(d, nil, rwo("a"), node("n1"))
	d.setList(func(context.Context, publications) (publications, error) {
		return publications{"h-a": {"zone/id-n1"}}, nil
	})
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		r.settle(2 * time.Hour)
		if n := d.count("publish"); n != 1+repairsAtMost {
			t.Errorf("%d publishes in two hours, want %d", n, 1+repairsAtMost)
		}
		if n := strings.Count(strings.Join(r.told(), "\n"), ReasonContradiction); n != 1 {
			t.Errorf("%d events", n)
		}
		wantAttached(t, r, "va", true)
		// Once it lists as it is called, it is believed again.
		d.setList(nil)
		r.settle(2 * DefaultEvidenceInterval)
		d.alter("unpublish", "h-a", "id-n1")
		r.settle(3 * DefaultEvidenceInterval)
		wantPublished(t, r, "h-a", "id-n1", true)
	})
}

// ea#599, ea#356: no conclusion from a list that failed, nor about a volume that
// it tells nothing of.
func TestEA599_NoAnswerProvesNothing(t *testing.T) {
	for name, list := range map[string]func(context.Context, publications) (publications, error){
		"failed":   func(context.Context, publications) (publications, error) { return nil, errors.New("deadline exceeded") },
		"left out": func(context.Context, publications) (publications, error) { return publications{"h-b": nil}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			d := newFakeDriver("h-a")
			d.setList(list)
			r := comparing(d, nil, rwo("a"), node("n1"))
			r.test(t, func(t *testing.T) {
				r.attach("va", "a", "n1")
				d.alter("unpublish", "h-a", "id-n1")
				r.settle(10 * DefaultEvidenceInterval)
				wantCalls(t, r, "publish h-a id-n1")
			})
		})
	}
}

// linstor-csi#52: an unpublish that the driver answers with an error, of a volume
// that it lists as detached, does not hold the volume for ever.
func TestLinstor52_DetachedBehindOurBack(t *testing.T) {
	for name, tc := range map[string]struct {
		publish, unpublish behaviour
		released           bool
	}{
		"answered":                    {healthy, behaviour{err: &callError{13, volume.OutcomeUncertain, "not connected"}}, true},
		"not answered":                {healthy, behaviour{err: errTimeout}, false},
		"a publish may be on its way": {behaviour{err: errTimeout, effect: true}, behaviour{err: &callError{5, volume.OutcomeFinal, "not found"}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			d := newFakeDriver("h-a")
			r := comparing(d, nil, rwo("a"), node("n1"), node("n2"))
			d.setFunc(func(method, _, nodeID string) behaviour {
				switch {
				case nodeID != "id-n1":
					return healthy
				case method == "publish":
					return tc.publish
				default:
					return tc.unpublish
				}
			})
			r.test(t, func(t *testing.T) {
				r.attach("va", "a", "n1")
				d.alter("unpublish", "h-a", "id-n1")
				r.deleteVA("va")
				r.api.Add(va("va2", "a", "n2"))
				r.settle(time.Hour)
				wantAttached(t, r, "va2", tc.released)
				if gone := r.va("va") == nil; gone != tc.released {
					t.Errorf("the first one is gone: %v, want %v", gone, tc.released)
				}
			})
		})
	}
}

// A list that shows a node without a volume frees it for nobody while a publish of a
// former leader may still put it there.
func TestListsOfTheHoldOffFreeNothing(t *testing.T) {
	d := newFakeDriver("h-a")
	r := comparing(d, func(cfg *Config) { cfg.HoldOff = 10 * time.Minute }, rwo("a"), node("n1"), node("n2"), published("va1", "a", "n1", false))
	r.deleteVA("va1")
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va2", "a", "n2"))
		r.settle(9 * time.Minute)
		if d.listed() < 5 {
			t.Fatalf("%d lists", d.listed())
		}
		wantCalls(t, r)
		r.settle(time.Minute)
		wantAttached(t, r, "va2", true)
		wantCalls(t, r, "unpublish h-a id-n1", "publish h-a id-n2")
	})
}

// Two nodes of a volume that other nodes may have too are weighed apart.
func TestSharedVolumeIsWeighedByNode(t *testing.T) {
	d := newFakeDriver()
	r := comparing(d, nil, pv("a", v1.ReadWriteMany), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va1", "a", "n1"))
		r.attach("va2", "a", "n2")
		d.alter("unpublish", "h-a", "id-n2")
		r.settle(5 * DefaultEvidenceInterval)
		if n := strings.Count(d.log(), "id-n1"); n != 1 {
			t.Errorf("%d calls for the node that has it", n)
		}
		wantPublished(t, r, "h-a", "id-n2", true)
	})
}
