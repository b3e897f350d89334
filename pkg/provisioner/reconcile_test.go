package provisioner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// sharing is a stub that is also a Sharer and a DeletionGuard.
type sharing struct {
	*stub
	mu    sync.Mutex
	share func(*v1.PersistentVolumeClaim) (bool, time.Duration, error)
	asked map[string][]time.Duration
	start time.Time
	guard func(*v1.PersistentVolume) bool
}

func (s *sharing) Share(_ context.Context, claim *v1.PersistentVolumeClaim) (bool, time.Duration, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked[claim.Name] = append(s.asked[claim.Name], time.Since(s.start))
	return s.share(claim)
}

func (s *sharing) ShouldDelete(_ context.Context, pv *v1.PersistentVolume) bool {
	return s.guard == nil || s.guard(pv)
}

func (s *sharing) Owns(claim *v1.PersistentVolumeClaim) bool {
	return claim.Annotations[AnnotationSelectedNode] == "me"
}

func (s *sharing) ShouldProvision(context.Context, *v1.PersistentVolumeClaim) bool { panic("asked") }

func runSharing(t *testing.T, s *sharing, objects ...runtime.Object) (*fakeapi.Server, *record.FakeRecorder) {
	t.Helper()
	s.stub, s.asked, s.start = &stub{}, map[string][]time.Duration{}, time.Now()
	client, events := fakeapi.New(objects...), record.NewFakeRecorder(100)
	ctrl := NewProvisionController(client, 0, ourName, s, "", true, 0, WithEventRecorder(events), WithWorkers(1), WithoutRetryLimit())
	stop, ended := make(chan struct{}), make(chan struct{})
	go func() { defer close(ended); ctrl.Run(stop) }()
	t.Cleanup(func() { close(stop); <-ended })
	return client, events
}

func TestWaitingForAClaimBlocksNoWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sharing{share: func(c *v1.PersistentVolumeClaim) (bool, time.Duration, error) {
			if c.Name == "mine" {
				return true, 0, nil
			}
			return false, time.Minute, nil
		}}
		_, events := runSharing(t, s, storageClass("class-1", ourName), claim("a", "uid-a", "class-1", ourName), claim("mine", "uid-m", "class-1", ourName))
		sleep(5*time.Minute + time.Second)
		if n, _ := s.calls(); n != 1 || s.provided[0].PVC.Name != "mine" {
			t.Errorf("%d volumes were made, want that of the claim that is ours", n)
		}
		asked := s.asked["a"]
		if len(asked) != 6 {
			t.Fatalf("asked at %v, want once at first and then each minute", asked)
		}
		for i := range asked[1:] {
			if pause := asked[i+1] - asked[i]; pause != time.Minute {
				t.Errorf("asked after %v, want a minute", pause)
			}
		}
		if len(events.Events) != 1 {
			t.Errorf("%d events, want that of the success alone", len(events.Events))
		}
	})
}

func TestClaimOfAnotherNodeIsNotPolled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sharing{share: func(c *v1.PersistentVolumeClaim) (bool, time.Duration, error) {
			return c.Annotations[AnnotationSelectedNode] == "me", 0, nil
		}}
		object := claim("a", "uid-a", "class-1", ourName)
		client, _ := runSharing(t, s, storageClass("class-1", ourName), object)
		sleep(time.Hour)
		if n := len(s.asked["a"]); n != 1 {
			t.Fatalf("asked %d times", n)
		}
		fakeapi.Edit(client, "default", "a", annotated(AnnotationSelectedNode, "me"))
		sleep(time.Second)
		if n, _ := s.calls(); n != 1 || s.provided[0].SelectedNode != "me" {
			t.Errorf("%d volumes were made once the claim was ours", n)
		}
	})
}

// Only Forbidden causes an event. It is also retried every ten seconds.
func TestShareErrorBacksOff(t *testing.T) {
	t.Run("for now", func(t *testing.T) { testShareError(t, errors.New("not known"), 0, 8) })
	t.Run("forbidden", func(t *testing.T) {
		testShareError(t, fmt.Errorf("taking the claim: %w", apierrors.NewForbidden(v1.Resource("persistentvolumeclaims"), "a", errFake)), 1, 12)
	})
}

func testShareError(t *testing.T, reason error, reported, most int) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &sharing{share: func(*v1.PersistentVolumeClaim) (bool, time.Duration, error) {
			return false, time.Nanosecond, reason
		}}
		_, events := runSharing(t, s, storageClass("class-1", ourName), claim("a", "uid-a", "class-1", ourName))
		sleep(time.Minute)
		if n := len(s.asked["a"]); n < 4 || n > most {
			t.Errorf("asked %d times in a minute, want at most %d: %v", n, most, s.asked["a"])
		}
		if n, _ := s.calls(); n > 0 || len(events.Events) != reported {
			t.Errorf("%d calls, %d events, want %d", n, len(events.Events), reported)
		}
	})
}

func TestVolumesOfOthersAreNotTouched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sharing{
			share: func(*v1.PersistentVolumeClaim) (bool, time.Duration, error) { return false, 0, nil },
			guard: func(pv *v1.PersistentVolume) bool { return pv.Name == "mine" },
		}
		client, events := runSharing(t, s,
			pv("mine", v1.VolumeReleased, del, ourName, csiVolume(ourName, "m"), claimed("gone"), withFinalizers(Finalizer)),
			pv("released", v1.VolumeReleased, del, ourName, csiVolume(ourName, "r"), claimed("gone"), withFinalizers(Finalizer)),
			pv("bound", v1.VolumeBound, del, ourName, csiVolume(ourName, "b")))
		sleep(time.Minute)
		if _, n := s.calls(); n != 1 || s.removed[0] != "mine" {
			t.Errorf("deleted %v, want ours alone", s.removed)
		}
		for _, action := range client.Actions() {
			if name, ok := action.(interface{ GetName() string }); ok && name.GetName() != "mine" && action.GetResource().Resource == "persistentvolumes" {
				t.Errorf("%s of PersistentVolume %s", action.GetVerb(), name.GetName())
			}
		}
		if len(events.Events) > 0 {
			t.Errorf("%d events", len(events.Events))
		}
	})
}

func (unopened) Begun(context.Context, func(*v1.PersistentVolumeClaim)) ([]*v1.PersistentVolumeClaim, error) {
	return nil, errors.New("the journal cannot be read")
}

func TestClaimsInProgress(t *testing.T) {
	busy := []types.UID{"uid-1-1"}
	for name, c := range map[string]struct {
		answers []outcome
		want    []types.UID
		// event is the last event, or empty for none.
		event string
		// durable makes BegunAs return a name.
		durable bool
	}{
		"final error: nothing in progress":                 {answers: []outcome{final}, event: "fake error"},
		"background error: in progress":                    {answers: []outcome{inBackground}, want: busy, event: "fake error"},
		"no change: still not in progress":                 {answers: []outcome{noChange}, event: "fake error"},
		"no change: still in progress":                     {answers: []outcome{inBackground, noChange}, want: busy, event: "fake error"},
		"final error removes from in progress":             {answers: []outcome{inBackground, final}, event: "fake error"},
		"reschedule removes from in progress":              {answers: []outcome{inBackground, reschedule}, event: "fake error"},
		"reschedule of what stays begun: in progress":      {answers: []outcome{inBackground, reschedule}, want: busy, event: "fake error", durable: true},
		"success removes from in progress":                 {answers: []outcome{inBackground, success}, event: "Successfully provisioned"},
		"a state that is unknown: in progress":             {answers: []outcome{unknown}, want: busy, event: "fake error"},
		"ignored: not in progress":                         {answers: []outcome{ignored}},
		"ignored later: what was begun is still under way": {answers: []outcome{inBackground, ignored}, want: busy, event: "ignored because it is not ours"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			m := script(c.answers...)
			if c.durable {
				m.begunAs = map[types.UID]string{"uid-1-1": "pvc-uid-1-1"}
			}
			f := newFixture(t, setup{
				objects: oneClaim(), stub: m,
			})
			f.advance(5)
			if got := f.inProgress(); !slices.Equal(got, c.want) {
				t.Errorf("in progress: %v, want %v", got, c.want)
			}
			events := f.drainEvents()
			switch {
			case c.event == "" && len(events) > 0:
				t.Errorf("events: %q", events)
			case c.event != "" && (len(events) == 0 || !strings.Contains(events[len(events)-1], c.event)):
				t.Errorf("events: %q, want %q last", events, c.event)
			}
		})
	}
}

// The claim is deleted while its volume is uncertain. The volume is saved and then deleted.
func TestClaimsInProgressIsUsedForDeletedPVCs(t *testing.T) {
	for name, classGone := range map[string]bool{"class there": false, "class gone": true} {
		runInBubble(t, name, func(t *testing.T) {
			m := script(inBackground)
			f := newFixture(t, setup{
				objects: oneClaim(),
				stub:    m, noResync: true, exponential: true,
			})
			f.advance(1)
			if classGone {
				fakeapi.Delete[storagev1.StorageClass](f.client, "", "class-1")
			}
			f.deleteClaim("claim-1")
			f.advance(20)
			asked := m.asked()
			if len(asked) < 2 || asked[0].Abandoned || !asked[len(asked)-1].Abandoned {
				t.Fatalf("Provision was called %d times, want first for the claim and then again for what it left", len(asked))
			}
			if got := asked[len(asked)-1].StorageClass == nil; got != classGone {
				t.Errorf("class is nil: %t", got)
			}
			m.succeed()
			f.advance(40)
			pv := f.pvs()["pvc-uid-1-1"]
			if pv == nil || pv.Spec.PersistentVolumeReclaimPolicy != v1.PersistentVolumeReclaimDelete || !hasFinalizer(pv) {
				t.Fatalf("PersistentVolume = %+v, want one with policy Delete and our finalizer", pv)
			}
			if by := pv.Annotations[AnnotationProvisionedBy]; by != ourName || pv.Spec.StorageClassName != "class-1" {
				t.Errorf("provisioned by %q, class %q", by, pv.Spec.StorageClassName)
			}
			f.release("pvc-uid-1-1")
			f.advance(1)
			if _, removed := m.calls(); removed != 1 || len(f.pvs()) != 0 {
				t.Errorf("deleted %d times, PersistentVolumes left: %d", removed, len(f.pvs()))
			}
			nothingRemembered(t, f)
		})
	}
}

// A Qualifier can skip a claim, but cannot stop an operation.
func TestQualifier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := script(inBackground, inBackground, inBackground, success)
		var unwanted atomic.Bool
		m.unwanted = func(c *v1.PersistentVolumeClaim) bool { return c.Name == "claim-2" || unwanted.Load() }
		f := newFixture(t, setup{
			objects: []runtime.Object{storageClass("class-1", ourName), claim("claim-1", "uid-1-1", "class-1", ourName), claim("claim-2", "uid-1-2", "class-1", ourName)},
			stub:    m,
		})
		f.advance(1)
		unwanted.Store(true)
		f.advance(10)
		if got := slices.Sorted(maps.Keys(f.pvs())); !slices.Equal(got, []string{"pvc-uid-1-1"}) {
			t.Errorf("PersistentVolumes: %v", got)
		}
	})
}

func TestUncertainOperationSurvivesClaimChanges(t *testing.T) {
	for name, change := range map[string]func(*v1.PersistentVolumeClaim){
		"selected node removed": func(c *v1.PersistentVolumeClaim) { delete(c.Annotations, AnnotationSelectedNode) },
		"provisioner changed":   func(c *v1.PersistentVolumeClaim) { c.Annotations[annotationBetaStorageProvisioner] = otherName },
		"claim is being deleted": func(c *v1.PersistentVolumeClaim) {
			now := metav1.Now()
			c.Finalizers, c.DeletionTimestamp = []string{"a/b"}, &now
		},
		"claim was bound elsewhere": func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = "other" },
	} {
		runInBubble(t, name, func(t *testing.T) {
			m := script(inBackground, success)
			f := newFixture(t, setup{
				objects: []runtime.Object{
					storageClass("class-1", ourName, waitForConsumer, withPolicy(retain)),
					claim("claim-1", "uid-1-1", "class-1", ourName, annotated(AnnotationSelectedNode, "n")),
				},
				stub: m, noResync: true, exponential: true,
			})
			f.advance(1)
			f.editClaim("claim-1", change)
			f.advance(30)
			f.editClaim("claim-1", annotated(AnnotationSelectedNode, "n"))
			f.advance(30)
			pv := f.pvs()["pvc-uid-1-1"]
			if pv == nil {
				t.Fatal("the volume was forgotten")
			}
			if got := pv.Spec.PersistentVolumeReclaimPolicy; got != retain {
				t.Errorf("policy %s, want that of the class", got)
			}
		})
	}
}

func TestPlainProvisioner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: oneClaim(), plainOnly: true})
		f.advance(1)
		f.deleteClaim("claim-1")
		f.release("pvc-uid-1-1")
		f.advance(1)
		if made, removed := f.stub.calls(); made != 1 || removed != 1 || len(f.pvs()) != 0 {
			t.Errorf("%d made, %d deleted, %d left", made, removed, len(f.pvs()))
		}
		nothingRemembered(t, f)
	})
}

func TestEmptyResultIsUncertain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &stub{provision: func(VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
			return nil, ProvisioningFinished, nil
		}}
		f := newFixture(t, setup{objects: oneClaim(), stub: m})
		f.advance(3)
		if len(f.inProgress()) != 1 || len(m.asked()) < 2 {
			t.Errorf("in progress %v after %d calls", f.inProgress(), len(m.asked()))
		}
	})
}

func TestDriverDecidesWhetherAccessModesGoTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		both := func(c *v1.PersistentVolumeClaim) {
			c.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce, v1.ReadOnlyMany}
		}
		f := newFixture(t, setup{objects: oneClaim(both), noResync: true, options: []Option{WithVolumeAttachments(nil)}})
		f.advance(5)
		f.wantPVs(1)
	})
}
