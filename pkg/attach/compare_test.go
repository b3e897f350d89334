package attach

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

type publications = map[volume.Handle][]string

// newListingFixture returns a fixture whose driver lists its publications.
func newListingFixture(d *fakeDriver, change func(*Config), objs ...any) *fixture {
	r := newFixture(d, objs...)
	r.config = func(cfg *Config) {
		cfg.Evidence = d
		cfg.Capabilities = func() Capabilities { return Capabilities{TellsPublished: true} }
		if change != nil {
			change(cfg)
		}
	}
	return r
}

// ea#291: neither a listed volume nor one attached during the list is published again.
func TestEA291_ListedIsNotPublishedAgain(t *testing.T) {
	d := newFakeDriver("h-a")
	r := newListingFixture(d, nil, rwo("a"), rwo("b"), node("n1"))
	d.setList(func(_ context.Context, truth publications) (publications, error) {
		time.Sleep(30 * time.Second) // the test continues during the list
		truth["h-b"] = nil
		return truth, nil
	})
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		r.advance(DefaultEvidenceInterval) // the first list begins
		for range 4 {
			r.advance(10 * time.Second)
			r.api.Add(va("vb", "b", "n1"))
			r.advance(DefaultEvidenceInterval + 20*time.Second)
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

func TestListOlderThanTheLastCallIsIgnored(t *testing.T) {
	d := newFakeDriver("h-a", "h-b")
	r := newListingFixture(d, nil, rwo("a"), rwo("b"), node("n1"))
	d.setList(func(_ context.Context, truth publications) (publications, error) {
		truth["h-b"] = slices.Clip(truth["h-b"]) // list it even before its first publish
		time.Sleep(10 * time.Second)
		return truth, nil
	})
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		r.advance(DefaultEvidenceInterval) // the first list begins
		r.api.Add(va("vb", "b", "n1"))
		r.advance(10 * time.Second) // and ends
		d.alter("unpublish", "h-b", "id-n1")
		r.advance(DefaultEvidenceInterval + 10*time.Second)
		if n := d.listed(); n != 2 || d.has("h-b", "id-n1") {
			t.Fatalf("published again after %d lists", n)
		}
		r.advance(DefaultEvidenceInterval + 10*time.Second)
		wantPublished(t, r, "h-b", "id-n1", true)
	})
}

func TestLostPublicationIsRepublished(t *testing.T) {
	d := newFakeDriver("h-a")
	r := newListingFixture(d, nil, rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		d.alter("unpublish", "h-a", "id-n1")
		r.advance(DefaultEvidenceInterval)
		if d.has("h-a", "id-n1") {
			t.Fatal("one list was enough")
		}
		r.advance(DefaultEvidenceInterval)
		wantPublished(t, r, "h-a", "id-n1", true)
		wantAttached(t, r, "va", true)
	})
}

// ea#416, vsphere#2534: a driver that lists different node IDs is reported once, and its volumes are still repaired.
func TestEA416_ContradictionIsReported(t *testing.T) {
	d := newFakeDriver("h-a")
	r := newListingFixture(d, nil, rwo("a"), node("n1"))
	d.setList(func(context.Context, publications) (publications, error) {
		return publications{"h-a": {"zone/id-n1"}}, nil
	})
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		r.advance(2 * time.Hour)
		if n := d.count("publish"); n > 1+120/absencesNeeded {
			t.Errorf("%d publishes after 120 lists", n)
		}
		if n := strings.Count(strings.Join(r.drainEvents(), "\n"), ReasonContradiction); n != 1 {
			t.Errorf("%d events", n)
		}
		wantAttached(t, r, "va", true)
		d.alter("unpublish", "h-a", "id-n1")
		r.advance(3 * DefaultEvidenceInterval)
		wantPublished(t, r, "h-a", "id-n1", true)
	})
}

// ea#599, ea#356: a list that fails changes nothing.
func TestEA599_NoAnswerProvesNothing(t *testing.T) {
	d := newFakeDriver("h-a")
	d.setList(func(context.Context, publications) (publications, error) { return nil, errors.New("deadline exceeded") })
	r := newListingFixture(d, nil, rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		d.alter("unpublish", "h-a", "id-n1")
		r.advance(10 * DefaultEvidenceInterval)
		wantCalls(t, r, "publish h-a id-n1")
	})
}

// vSphere lists only the disks that are attached.
func TestVolumeThatIsNotListedIsRepublished(t *testing.T) {
	d := newFakeDriver("h-a")
	d.setList(func(_ context.Context, truth publications) (publications, error) {
		maps.DeleteFunc(truth, func(_ volume.Handle, nodes []string) bool { return len(nodes) == 0 })
		return truth, nil
	})
	r := newListingFixture(d, nil, rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		d.alter("unpublish", "h-a", "id-n1")
		r.advance(10 * DefaultEvidenceInterval)
		wantCalls(t, r, "publish h-a id-n1", "publish h-a id-n1")
	})
}

// An upgrade of the driver spells the ID of the same machine otherwise.
func TestListDetachesNoVolumeFromANodeWithANewID(t *testing.T) {
	for _, list := range []publications{{"h-a": {"zone/id-n1"}}, {"h-a": {"ID-N1"}}, {}} {
		d := newFakeDriver("h-a")
		d.setList(func(context.Context, publications) (publications, error) { return list, nil })
		r := newListingFixture(d, nil, rwo("a"), node("n1"))
		r.test(t, func(t *testing.T) {
			r.attach("va", "a", "n1")
			r.setNodeID("n1", "zone/id-n1")
			r.advance(time.Hour)
			wantCalls(t, r, "publish h-a id-n1")
		})
	}
}

func TestListNeverProvesADetach(t *testing.T) {
	for _, list := range []publications{{"h-a": {"zone/id-n1"}}, {"h-a": nil}, {}} {
		for _, code := range []codes.Code{codes.Internal, codes.NotFound} {
			d := newFakeDriver("h-a")
			d.setList(func(context.Context, publications) (publications, error) { return list, nil })
			d.setFor("unpublish", "id-n1", behaviour{err: &callError{code, volume.OutcomeUncertain, "no"}})
			betweenRetries := func(cfg *Config) { cfg.EvidenceInterval = 10 * time.Second }
			r := newListingFixture(d, betweenRetries, rwo("a"), node("n1"), node("n2"))
			r.test(t, func(t *testing.T) {
				r.attach("va", "a", "n1")
				r.deleteVA("va")
				r.api.Add(va("va2", "a", "n2"))
				r.advance(time.Hour)
				wantAttached(t, r, "va", true)
				wantAttached(t, r, "va2", false)
			})
		}
	}
}

// A list does not release a volume while a previous leader's publish may still take effect.
func TestListsOfTheHoldOffFreeNothing(t *testing.T) {
	d := newFakeDriver("h-a")
	r := newListingFixture(d, func(cfg *Config) { cfg.HoldOff = 10 * time.Minute }, rwo("a"), node("n1"), node("n2"), published("va1", "a", "n1", false))
	r.deleteVA("va1")
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va2", "a", "n2"))
		r.advance(9 * time.Minute)
		if d.listed() < 5 {
			t.Fatalf("%d lists", d.listed())
		}
		wantCalls(t, r)
		r.advance(time.Minute)
		wantAttached(t, r, "va2", true)
		wantCalls(t, r, "unpublish h-a id-n1", "publish h-a id-n2")
	})
}

func TestSharedVolumeIsComparedPerNode(t *testing.T) {
	d := newFakeDriver()
	r := newListingFixture(d, nil, pv("a", v1.ReadWriteMany), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va1", "a", "n1"))
		r.attach("va2", "a", "n2")
		d.alter("unpublish", "h-a", "id-n2")
		r.advance(5 * DefaultEvidenceInterval)
		if n := strings.Count(d.log(), "id-n1"); n != 1 {
			t.Errorf("%d calls for the node that has it", n)
		}
		wantPublished(t, r, "h-a", "id-n2", true)
	})
}

func TestFailingListIsReportedUntilItWorks(t *testing.T) {
	d := newFakeDriver("h-a")
	r := newListingFixture(d, nil, rwo("a"), node("n1"))
	endless := func(context.Context, publications) (publications, error) {
		return nil, errors.New("the driver's list does not end")
	}
	d.setList(endless)
	r.test(t, func(t *testing.T) {
		wantEvents := func(after time.Duration, want int) {
			t.Helper()
			r.advance(after)
			got := r.drainEvents()
			if len(got) != want || want > 0 && (!strings.HasPrefix(got[0], "Warning ListVolumesFailed") || !strings.Contains(got[0], "does not end")) {
				t.Fatalf("events %q, want %d about the list", got, want)
			}
		}
		wantEvents(DefaultEvidenceInterval, 1)
		wantEvents(20*time.Minute, 0)
		wantEvents(15*time.Minute, 1)
		d.setList(func(_ context.Context, truth publications) (publications, error) { return truth, nil })
		wantEvents(DefaultEvidenceInterval, 0)
		d.setList(endless)
		wantEvents(DefaultEvidenceInterval, 1)
	})
}
