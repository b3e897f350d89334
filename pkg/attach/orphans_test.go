package attach

import (
	"context"
	"maps"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestOrphans(t *testing.T) {
	for name, tc := range map[string]struct {
		handle, nodeID string
		detach         bool
		more           []runtime.Object
		told, detached bool
	}{
		"told of":                                  {"h-a", "id-n1", false, nil, true, false},
		"detached where that is wanted":            {"h-a", "id-n1", true, nil, true, true},
		"a node of another cluster":                {"h-a", "id-elsewhere", true, nil, false, false},
		"a volume of another cluster":              {"h-foreign", "id-n1", true, nil, false, false},
		"a VolumeAttachment has it":                {"h-a", "id-n1", true, objects(published("va", "a", "n1", true)), false, false},
		"one that cannot be understood, there":     {"h-a", "id-n1", true, objects(va("va", "nowhere", "n1")), true, false},
		"one that cannot be understood, elsewhere": {"h-a", "id-n1", true, objects(va("va", "nowhere", "n2")), true, true},
	} {
		t.Run(name, func(t *testing.T) {
			d := newFakeDriver()
			d.alter("publish", tc.handle, tc.nodeID)
			r := comparing(d, func(cfg *Config) { cfg.DetachOrphans = tc.detach }, tc.more, rwo("a"), node("n1"), node("n2"))
			r.test(t, func(t *testing.T) {
				r.settle(DefaultEvidenceInterval)
				if !d.has(tc.handle, tc.nodeID) || len(r.told()) > 1 {
					t.Fatal("one sighting was enough")
				}
				r.settle(5 * DefaultEvidenceInterval)
				if d.has(tc.handle, tc.nodeID) == tc.detached {
					t.Errorf("detached: %v, want %v", !tc.detached, tc.detached)
				}
				events := strings.Join(r.told(), "\n")
				if n := strings.Count(events, ReasonOrphaned); n > 1 || (n == 1) != tc.told {
					t.Errorf("told %d times, want it: %v\n%s", n, tc.told, events)
				}
				if tc.told && !strings.Contains(events, "node n1 (id-n1)") {
					t.Errorf("events %q", events)
				}
			})
		})
	}
}

// An orphan that its VolumeAttachment comes for is attached, not detached.
func TestOrphanIsClaimed(t *testing.T) {
	d := newFakeDriver("h-a")
	d.alter("publish", "h-a", "id-n1")
	r := comparing(d, func(cfg *Config) { cfg.DetachOrphans = true }, rwo("a"), node("n1"))
	d.setList(func(_ context.Context, truth publications) (publications, error) {
		if d.listed() == sightingsNeeded {
			r.api.Add(va("va", "a", "n1"))
		}
		return maps.Clone(truth), nil
	})
	r.test(t, func(t *testing.T) {
		r.settle(10 * DefaultEvidenceInterval)
		wantAttached(t, r, "va", true)
		if n := d.count("unpublish"); n > 0 {
			t.Errorf("%d unpublishes under a live VolumeAttachment", n)
		}
	})
}

// Of a volume that only the driver speaks of nobody has taken a finalizer off, so that
// the driver's NotFound frees nothing.
func TestOrphanThatTheDriverDoesNotKnow(t *testing.T) {
	d := newFakeDriver("h-a")
	d.alter("publish", "h-a", "id-n1")
	d.setFor("unpublish", "id-n1", behaviour{err: &callError{codes.NotFound, volume.OutcomeUncertain, "no such instance"}})
	r := comparing(d, func(cfg *Config) { cfg.DetachOrphans = true }, rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.settle(5 * DefaultEvidenceInterval)
		r.api.Add(va("va2", "a", "n2"))
		r.settle(time.Minute)
		wantAttached(t, r, "va2", false)
	})
}

// An orphan of a shared volume keeps nobody away.
func TestOrphanOfASharedVolumeKeepsNobodyAway(t *testing.T) {
	d := newFakeDriver()
	d.alter("publish", "h-s", "id-n1")
	d.setFor("unpublish", anyNode, behaviour{err: errTimeout})
	r := comparing(d, func(cfg *Config) { cfg.DetachOrphans = true }, pv("s", v1.ReadWriteMany), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.settle(5 * DefaultEvidenceInterval)
		r.mustAttach(t, "va", "s", "n2")
	})
}

// A migrated volume in use, with a second PersistentVolume of CSI's form.
func TestMigratedVolumeIsNoOrphan(t *testing.T) {
	const handle, full, nodeID = "projects/UNSPECIFIED/zones/UNSPECIFIED/disks/disk", "projects/p/zones/z/disks/disk", "projects/p/zones/z/instances/n1"
	d := newFakeDriver(handle)
	d.setList(func(_ context.Context, truth publications) (publications, error) {
		return publications{full: truth[handle]}, nil
	})
	csiPV := rwo("new")
	csiPV.Spec.CSI.Driver, csiPV.Spec.CSI.VolumeHandle = gceDriver, full
	r := migrated(d, gcePV("pv"), csiPV)
	r.test(t, func(t *testing.T) {
		a := va("va", "pv", "n1")
		a.Spec.Attacher = gceDriver
		r.api.Add(a)
		r.settle(10 * time.Minute)
		wantCalls(t, r, "publish "+handle+" "+nodeID)
		if e := strings.Join(r.told(), "\n"); e != "" {
			t.Error(e)
		}
	})
}
