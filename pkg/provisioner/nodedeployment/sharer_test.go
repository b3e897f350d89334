package nodedeployment

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	testingclock "k8s.io/utils/clock/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const driver = "d.example.com"

func newClass(name string, change ...func(*storagev1.StorageClass)) *storagev1.StorageClass {
	mode := storagev1.VolumeBindingImmediate
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: driver, VolumeBindingMode: &mode}
	for _, f := range change {
		f(class)
	}
	return class
}

func newClaim(name, class string, change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	claim := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: name, UID: types.UID("uid-" + name), ResourceVersion: "1",
			Annotations: map[string]string{provisioner.AnnotationStorageProvisioner: driver, "kept": "as it is"},
		},
		Spec: v1.PersistentVolumeClaimSpec{StorageClassName: &class},
	}
	for _, f := range change {
		f(claim)
	}
	return claim
}

func selectedBy(node string) func(*v1.PersistentVolumeClaim) {
	return func(c *v1.PersistentVolumeClaim) { c.Annotations[provisioner.AnnotationSelectedNode] = node }
}

func lister(classes ...*storagev1.StorageClass) storagelisters.StorageClassLister {
	indexer := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{})
	for _, class := range classes {
		if err := indexer.Add(class); err != nil {
			panic(err)
		}
	}
	return storagelisters.NewStorageClassLister(indexer)
}

func at(t *testing.T, segments map[string]string) *topology.Here {
	t.Helper()
	here, err := topology.NewHere(segments)
	if err != nil {
		t.Fatal(err)
	}
	return here
}

// fixture is one Sharer with a fake clock. Its first delay is 10 s.
type fixture struct {
	t      *testing.T
	api    *api
	clock  *testingclock.FakeClock
	sharer *Sharer
	claim  *v1.PersistentVolumeClaim
}

func newFixture(t *testing.T, claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass, change ...func(*Config)) *fixture {
	t.Helper()
	s := &fixture{t: t, api: newAPI(claim), clock: testingclock.NewFakeClock(start), claim: claim}
	cfg := Config{
		Node: "n1", Place: at(t, map[string]string{"zone": "a"}), Immediate: true, Client: s.api, Classes: lister(class),
		Clock: s.clock, Random: func() float64 { return 0.5 },
	}
	for _, f := range change {
		f(&cfg)
	}
	var err error
	if s.sharer, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	return s
}

// share calls Share with s.claim, which may be stale.
func (s *fixture) share() (bool, time.Duration) {
	s.t.Helper()
	mine, requeueAfter, err := s.sharer.Share(s.t.Context(), s.claim)
	if err != nil {
		s.t.Fatal(err)
	}
	return mine, requeueAfter
}

// due waits out the first delay.
func (s *fixture) due() {
	s.t.Helper()
	if mine, requeueAfter := s.share(); mine || requeueAfter != 10*time.Second {
		s.t.Fatalf("Share() = %v, %v at first, want a wait of 10s", mine, requeueAfter)
	}
	s.clock.Step(10 * time.Second)
}

func (s *fixture) live() *v1.PersistentVolumeClaim {
	s.t.Helper()
	claim, err := s.api.live(s.claim.Namespace, s.claim.Name)
	if err != nil {
		s.t.Fatal(err)
	}
	return claim
}

// The claim is ours only once the change is observed. Its other annotations stay.
func TestClaimIsAcquired(t *testing.T) {
	for name, updatesOnly := range map[string]bool{"by patch": false, "by update, where that is all that is allowed": true} {
		t.Run(name, func(t *testing.T) {
			s := newFixture(t, newClaim("c", "fast"), newClass("fast"))
			s.api.updatesOnly = updatesOnly
			s.due()
			if mine, requeueAfter := s.share(); mine || requeueAfter != 0 {
				t.Errorf("Share() = %v, %v, want to wait for the change alone", mine, requeueAfter)
			}
			s.claim = s.live()
			if s.claim.Annotations[provisioner.AnnotationSelectedNode] != "n1" || s.claim.Annotations["kept"] == "" || s.api.writes != 1 {
				t.Errorf("after %d writes the claim has annotations %v", s.api.writes, s.claim.Annotations)
			}
			if mine, _ := s.share(); !mine {
				t.Error("the claim that we acquired is not ours")
			}
		})
	}
}

func TestOwnsHasNoSideEffects(t *testing.T) {
	s := newFixture(t, newClaim("c", "fast"), newClass("fast"), func(cfg *Config) {
		cfg.HasRoom = func(context.Context, *v1.PersistentVolumeClaim, *storagev1.StorageClass) (bool, error) {
			t.Error("the driver was asked")
			return true, nil
		}
	})
	for node, want := range map[string]bool{"n1": true, "n2": false, "": false} {
		if got := s.sharer.Owns(newClaim("c", "fast", selectedBy(node))); got != want {
			t.Errorf("selected node %q: ours %v", node, got)
		}
	}
	if s.sharer.Owns(s.claim) || s.api.writes > 0 || len(s.sharer.backoffs.byClaim) > 0 {
		t.Errorf("a claim that may become ours: %d writes, %d backoffs", s.api.writes, len(s.sharer.backoffs.byClaim))
	}
}

// T22: the class is given only by the beta annotation.
func TestAClaimWithTheClassInAnAnnotation(t *testing.T) {
	s := newFixture(t, newClaim("c", "", func(c *v1.PersistentVolumeClaim) {
		c.Spec.StorageClassName = nil
		c.Annotations["volume.beta.kubernetes.io/storage-class"] = "fast"
	}), newClass("fast"))
	s.due()
	s.share()
	if s.live().Annotations[provisioner.AnnotationSelectedNode] != "n1" {
		t.Error("the claim was not acquired")
	}
}

func TestIneligibleClaimsAreIgnored(t *testing.T) {
	delayed := storagev1.VolumeBindingWaitForFirstConsumer
	elsewhere := func(c *storagev1.StorageClass) {
		c.AllowedTopologies = []v1.TopologySelectorTerm{{MatchLabelExpressions: []v1.TopologySelectorLabelRequirement{{Key: "zone", Values: []string{"b"}}}}}
	}
	nowhere := func(c *storagev1.StorageClass) {
		c.AllowedTopologies = []v1.TopologySelectorTerm{{MatchLabelExpressions: []v1.TopologySelectorLabelRequirement{{Key: "zone"}}}}
	}
	for name, c := range map[string]struct {
		claim *v1.PersistentVolumeClaim
		class *storagev1.StorageClass
		off   bool
	}{
		"of another node":            {claim: newClaim("c", "fast", selectedBy("n2")), class: newClass("fast")},
		"that wait for a pod":        {claim: newClaim("c", "fast"), class: newClass("fast", func(c *storagev1.StorageClass) { c.VolumeBindingMode = &delayed })},
		"of a class that is not":     {claim: newClaim("c", "slow"), class: newClass("fast")},
		"of a class for elsewhere":   {claim: newClaim("c", "fast"), class: newClass("fast", elsewhere)},
		"of a class for nowhere":     {claim: newClaim("c", "fast"), class: newClass("fast", nowhere)},
		"when immediate binding off": {claim: newClaim("c", "fast"), class: newClass("fast"), off: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFixture(t, c.claim, c.class, func(cfg *Config) {
				cfg.Immediate = !c.off
				cfg.HasRoom = func(context.Context, *v1.PersistentVolumeClaim, *storagev1.StorageClass) (bool, error) {
					t.Error("the driver was asked")
					return true, nil
				}
			})
			for range 3 {
				if mine, requeueAfter := s.share(); mine || requeueAfter != 0 {
					t.Errorf("Share() = %v, %v", mine, requeueAfter)
				}
				s.clock.Step(time.Hour)
			}
			if s.api.writes > 0 || len(s.sharer.backoffs.byClaim) > 0 {
				t.Errorf("%d writes, %d backoffs", s.api.writes, len(s.sharer.backoffs.byClaim))
			}
		})
	}
}

// The node retries after a longer delay, and stops once it sees the winner.
func TestConflictRequeuesTheClaim(t *testing.T) {
	for name, updatesOnly := range map[string]bool{"by patch": false, "by update": true} {
		t.Run(name, func(t *testing.T) {
			s := newFixture(t, newClaim("c", "fast"), newClass("fast"))
			s.api.updatesOnly = updatesOnly
			s.due()
			s.api.change("default", "c", selectedBy("n2"))
			if mine, requeueAfter := s.share(); mine || requeueAfter != 20*time.Second {
				t.Errorf("Share() = %v, %v; want half of a window of 40s", mine, requeueAfter)
			}
			if got := s.live().Annotations[provisioner.AnnotationSelectedNode]; got != "n2" || s.api.writes > 0 {
				t.Errorf("the claim is that of %q after %d writes of ours", got, s.api.writes)
			}
			s.claim = s.live()
			if mine, requeueAfter := s.share(); mine || requeueAfter != 0 {
				t.Errorf("Share() = %v, %v of another's claim", mine, requeueAfter)
			}
		})
	}
}

func TestCapacityCheck(t *testing.T) {
	for name, c := range map[string]struct {
		capacity bool
		err      error
		acquires bool
	}{
		"capacity":               {capacity: true, acquires: true},
		"no capacity":            {},
		"not ready":              {err: outcome(volume.OutcomeRetry)},
		"refuses the parameters": {err: outcome(volume.OutcomeFinal), acquires: true},
		"an error of our own":    {err: errors.New("the claim has no size"), acquires: true},
	} {
		t.Run(name, func(t *testing.T) {
			calls := 0
			s := newFixture(t, newClaim("c", "fast"), newClass("fast"), func(cfg *Config) {
				cfg.HasRoom = func(context.Context, *v1.PersistentVolumeClaim, *storagev1.StorageClass) (bool, error) {
					calls++
					return c.capacity, c.err
				}
			})
			s.due()
			if calls > 0 {
				t.Error("the driver was asked before it was time")
			}
			_, requeueAfter := s.share()
			if acquired := s.live().Annotations[provisioner.AnnotationSelectedNode] == "n1"; acquired != c.acquires {
				t.Errorf("acquired: %v, want %v", acquired, c.acquires)
			}
			if want := 45 * time.Second; !c.acquires && requeueAfter != want {
				t.Errorf("requeued after %v, want %v", requeueAfter, want)
			}
			if c.acquires {
				return
			}
			// Capacity may become available later.
			c.capacity, c.err = true, nil
			s.clock.Step(requeueAfter)
			s.share()
			if s.live().Annotations[provisioner.AnnotationSelectedNode] != "n1" {
				t.Error("not acquired once there is capacity")
			}
		})
	}
}

type outcome volume.Outcome

func (o outcome) Error() string           { return "outcome " + string(o) }
func (o outcome) Outcome() volume.Outcome { return volume.Outcome(o) }

func TestWritesThatFail(t *testing.T) {
	s := newFixture(t, newClaim("c", "fast"), newClass("fast"))
	s.due()
	s.api.fail = apierrors.NewForbidden(claimGroup, "c", errors.New("no"))
	_, requeueAfter, err := s.sharer.Share(t.Context(), s.claim)
	if err == nil || requeueAfter != 0 || !strings.Contains(err.Error(), "default/c") || !strings.Contains(err.Error(), "allow patch or update of persistentvolumeclaims") {
		t.Errorf("forbidden: %v, %v", requeueAfter, err)
	}
	s.api.fail = apierrors.NewNotFound(claimGroup, "c")
	if mine, requeueAfter := s.share(); mine || requeueAfter != 0 || len(s.sharer.backoffs.byClaim) > 0 {
		t.Errorf("a claim that is gone: %v, %v", mine, requeueAfter)
	}
}

func TestConfigIsChecked(t *testing.T) {
	good := Config{Node: "n", Place: at(t, map[string]string{"a": "b"}), Client: newAPI(), Classes: lister()}
	for want, change := range map[string]func(*Config){
		"":               func(*Config) {},
		"Node must":      func(c *Config) { c.Node = "" },
		"Place, Client":  func(c *Config) { c.Place = nil },
		"BaseDelay -1s":  func(c *Config) { c.BaseDelay = -time.Second },
		"BaseDelay 2s":   func(c *Config) { c.BaseDelay, c.MaxDelay = 2*time.Second, time.Second },
		"Timeout is -1s": func(c *Config) { c.Timeout = -time.Second },
	} {
		cfg := good
		change(&cfg)
		_, err := New(cfg)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", want, err)
		}
	}
	// A longest wait that is not given is never shorter than the base.
	cfg, err := Config{Node: "n", Place: good.Place, Client: good.Client, Classes: good.Classes, BaseDelay: time.Hour}.withDefaults()
	if err != nil || cfg.MaxDelay != time.Hour {
		t.Errorf("%v, %v", cfg.MaxDelay, err)
	}
}
