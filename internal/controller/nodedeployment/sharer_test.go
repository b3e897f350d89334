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

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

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
			if s.claim.Annotations[provisioner.AnnotationSelectedNode] != "n1" || s.claim.Annotations["kept"] == "" || s.api.writes.Load() != 1 {
				t.Errorf("after %d writes the claim has annotations %v", s.api.writes.Load(), s.claim.Annotations)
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
	if s.sharer.Owns(s.claim) || s.api.writes.Load() > 0 || len(s.sharer.backoffs.byClaim) > 0 {
		t.Errorf("a claim that may become ours: %d writes, %d backoffs", s.api.writes.Load(), len(s.sharer.backoffs.byClaim))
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
			if s.api.writes.Load() > 0 || len(s.sharer.backoffs.byClaim) > 0 {
				t.Errorf("%d writes, %d backoffs", s.api.writes.Load(), len(s.sharer.backoffs.byClaim))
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
			fakeapi.Edit(s.api.Server, "default", "c", selectedBy("n2"))
			if mine, requeueAfter := s.share(); mine || requeueAfter != 20*time.Second {
				t.Errorf("Share() = %v, %v; want half of a window of 40s", mine, requeueAfter)
			}
			if got := s.live().Annotations[provisioner.AnnotationSelectedNode]; got != "n2" || s.api.writes.Load() > 0 {
				t.Errorf("the claim is that of %q after %d writes of ours", got, s.api.writes.Load())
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

func TestDecide(t *testing.T) {
	immediate, delayed := storagev1.VolumeBindingImmediate, storagev1.VolumeBindingWaitForFirstConsumer
	class := func(mode *storagev1.VolumeBindingMode) *storagev1.StorageClass {
		return &storagev1.StorageClass{VolumeBindingMode: mode}
	}
	open := situation{node: "n1", class: class(&immediate), immediate: true, admitted: true}
	for name, c := range map[string]struct {
		change func(*situation)
		want   decision
	}{
		"open to all":                        {func(*situation) {}, compete},
		"no mode is immediate binding":       {func(s *situation) { s.class = class(nil) }, compete},
		"waits for a pod":                    {func(s *situation) { s.class = class(&delayed) }, ignore},
		"no class":                           {func(s *situation) { s.class = nil }, ignore},
		"elsewhere by the class":             {func(s *situation) { s.admitted = false }, ignore},
		"immediate binding is for others":    {func(s *situation) { s.immediate = false }, ignore},
		"another's":                          {func(s *situation) { s.selected = "n2" }, ignore},
		"ours":                               {func(s *situation) { s.selected = "n1" }, provision},
		"ours, and waited for a pod":         {func(s *situation) { s.selected, s.class = "n1", class(&delayed) }, provision},
		"ours, though the class is gone":     {func(s *situation) { s.selected, s.class = "n1", nil }, provision},
		"ours, though the class has it not":  {func(s *situation) { s.selected, s.admitted = "n1", false }, provision},
		"ours, though others share such":     {func(s *situation) { s.selected, s.immediate = "n1", false }, provision},
		"another's, though waited for a pod": {func(s *situation) { s.selected, s.class = "n2", class(&delayed) }, ignore},
	} {
		s := open
		c.change(&s)
		if got := decide(s); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
