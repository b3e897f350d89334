package provisioner

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func attachment(source storagev1.VolumeAttachmentSource) *storagev1.VolumeAttachment {
	return &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: "va-1", UID: "uid-va-1"},
		Spec:       storagev1.VolumeAttachmentSpec{Attacher: ourName, NodeName: "node-1", Source: source},
	}
}

func ofPV(name string) storagev1.VolumeAttachmentSource {
	return storagev1.VolumeAttachmentSource{PersistentVolumeName: &name}
}

func inline(driver, handle string) storagev1.VolumeAttachmentSource {
	return storagev1.VolumeAttachmentSource{InlineVolumeSpec: &v1.PersistentVolumeSpec{
		PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: handle}},
	}}
}

// external-provisioner 176: the deletion waits for the VolumeAttachment, with one event.
func TestAttachedVolumeIsNotDeleted(t *testing.T) {
	for name, c := range map[string]struct {
		attachment *storagev1.VolumeAttachment
		pv         *v1.PersistentVolume
		waits      bool
		otherPV    *v1.PersistentVolume
	}{
		"its own": {attachment: attachment(ofPV("volume-1")), waits: true},
		"of another PersistentVolume of its volume":          {attachment: attachment(ofPV("volume-2")), waits: true, otherPV: otherPV(v1.VolumeReleased, del)},
		"of another PersistentVolume of its volume, in-tree": {attachment: attachment(ofPV("volume-2")), waits: true, otherPV: otherPV(v1.VolumeReleased, del, inTree("h"))},
		"inline, and its own is in-tree":                     {attachment: attachment(inline(ourName, "h")), waits: true, pv: released(inTree("h"))},
		"inline":                                             {attachment: attachment(inline(ourName, "h")), waits: true},
		"of a PersistentVolume that is not CSI":              {attachment: attachment(ofPV("volume-1")), waits: true, pv: pv("volume-1", v1.VolumeReleased, del, ourName)},
		"of another volume":                                  {attachment: attachment(ofPV("volume-3"))},
		"inline, of another driver":                          {attachment: attachment(inline(otherName, "h"))},
		"of nothing":                                         {attachment: attachment(storagev1.VolumeAttachmentSource{})},
	} {
		runInBubble(t, name, func(t *testing.T) {
			mine := c.pv
			if mine == nil {
				mine = released()
			}
			objects := []runtime.Object{mine, c.attachment}
			if c.otherPV != nil {
				objects = append(objects, c.otherPV)
			}
			f := newFixture(t, setup{objects: objects, noResync: true, options: []Option{WithVolumeAttachments(nil), WithTranslation(translated)}})
			f.advance(5)
			_, removed := f.stub.calls()
			events := f.drainEvents()
			if (removed == 0) != c.waits {
				t.Errorf("deleted %d times", removed)
			}
			if !c.waits {
				return
			}
			want := "Normal VolumeDelete The volume is deleted once it is detached: VolumeAttachment va-1 attaches it to node node-1"
			if len(slices.Compact(events)) != 1 || len(events) != len(objects)-1 || events[0] != want {
				t.Errorf("events: %q, want %q", events, want)
			}
			fakeapi.Delete[storagev1.VolumeAttachment](f.client, "", "va-1")
			f.advance(1)
			f.wantDeletes(1)
			f.wantPVs(0)
			nothingRemembered(t, f)
		})
	}
}

// A volume may still be attached after its VolumeAttachment is gone.
func TestPossiblyAttachedVolumeIsNotDeleted(t *testing.T) {
	for name, mine := range map[string]*v1.PersistentVolume{"CSI": released(), "in-tree": released(inTree("h"))} {
		runInBubble(t, name, func(t *testing.T) {
			var held atomic.Bool
			held.Store(true)
			f := newFixture(t, setup{objects: []runtime.Object{mine}, noResync: true, options: []Option{
				WithTranslation(translated), WithVolumeAttachments(func(h volume.Handle) bool { return held.Load() && h == "h" }),
			}})
			f.ctrl.Released("h") // too early to matter
			f.advance(5)
			if events := f.drainEvents(); len(events) != 1 || !strings.Contains(events[0], "it may still be attached to a node") {
				t.Errorf("events: %q", events)
			}
			f.ctrl.Released("another")
			f.ctrl.Released("h")
			f.advance(1)
			f.wantDeletes(0)
			held.Store(false)
			f.ctrl.Released("h")
			f.advance(1)
			f.wantDeletes(1)
		})
	}
}

// A driver that does not attach has no permission to list VolumeAttachments.
func TestWithoutGuardAttachmentsAreNotWatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: []runtime.Object{released()}})
		f.advance(2)
		for _, a := range f.client.Actions() {
			if a.GetResource().Resource == "volumeattachments" {
				t.Errorf("%s of volumeattachments", a.GetVerb())
			}
		}
		f.wantPVs(0)
	})
}

// A PersistentVolume that was recreated from its manifest has an old UID in claimRef, and is
// Released. Its volume stays while a claim names it in spec.volumeName.
func TestClaimKeepsTheVolumeThatItNames(t *testing.T) {
	asks := func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = "volume-1" }
	elsewhere := func(c *v1.PersistentVolumeClaim) { c.Namespace = "elsewhere" }
	for name, c := range map[string]struct {
		claim *v1.PersistentVolumeClaim
		// unseen: the informer does not have the claim yet.
		unseen bool
		wants  string
	}{
		"made again with the same name":        {claim: claim("claim-1", "uid-2", "class-1", otherName, asks), wants: `{"uid":"uid-2"}`},
		"made again, not seen by the informer": {claim: claim("claim-1", "uid-2", "class-1", otherName, asks), unseen: true, wants: `{"uid":"uid-2"}`},
		"of another name":                      {claim: claim("claim-2", "uid-2", "class-1", otherName, asks), wants: "remove claimRef"},
		"of another namespace":                 {claim: claim("claim-1", "uid-2", "class-1", otherName, asks, elsewhere), wants: "remove claimRef"},
		"made again, without spec.volumeName":  {claim: claim("claim-1", "uid-2", "class-1", otherName)},
		"made again, for another PersistentVolume": {claim: claim("claim-1", "uid-2", "class-1", otherName, func(c *v1.PersistentVolumeClaim) {
			c.Spec.VolumeName = "volume-2"
		})},
	} {
		runInBubble(t, name, func(t *testing.T) {
			s := setup{objects: []runtime.Object{released()}, noResync: true}
			if c.unseen {
				s.before = func(client *fakeapi.Server) {
					client.PrependReactor("get", "persistentvolumeclaims", func(clienttesting.Action) (bool, runtime.Object, error) {
						return true, c.claim, nil
					})
				}
			} else {
				s.objects = append(s.objects, c.claim)
			}
			f := newFixture(t, s)
			sleep(time.Minute)
			_, removed := f.stub.calls()
			events := f.drainEvents()
			if c.wants == "" {
				if removed != 1 || len(events) != 0 {
					t.Errorf("deleted %d times, events %q", removed, events)
				}
				return
			}
			if removed != 0 || len(events) != 1 || strings.Contains(events[0], c.claim.Name) || !strings.Contains(events[0], string(c.claim.UID)+" asks for") || !strings.Contains(events[0], c.wants) {
				t.Errorf("deleted %d times, events %q", removed, events)
			}
			if c.unseen || c.claim.Namespace != "default" {
				return
			}
			f.deleteClaim(c.claim.Name)
			f.advance(1)
			f.wantDeletes(1)
			f.wantPVs(0)
			nothingRemembered(t, f)
		})
	}
}

// otherPV is a second PersistentVolume for the volume of released().
func otherPV(phase v1.PersistentVolumePhase, policy v1.PersistentVolumeReclaimPolicy, change ...func(*v1.PersistentVolume)) *v1.PersistentVolume {
	all := append([]func(*v1.PersistentVolume){csiVolume(ourName, "h"), claimed("uid-2"), withFinalizers(Finalizer)}, change...)
	return pv("volume-2", phase, policy, ourName, all...)
}

func inTree(handle string) func(*v1.PersistentVolume) {
	return func(v *v1.PersistentVolume) {
		v.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: handle}}
	}
}

func translated(v *v1.PersistentVolume) *v1.CSIPersistentVolumeSource {
	if v.Spec.AWSElasticBlockStore == nil {
		return nil
	}
	return &v1.CSIPersistentVolumeSource{Driver: ourName, VolumeHandle: v.Spec.AWSElasticBlockStore.VolumeID}
}

// The event names the other PersistentVolume, and the volume is deleted as soon as that is gone.
func TestVolumeOfAnotherPersistentVolumeIsNotDeleted(t *testing.T) {
	claim2 := claim("claim-1", "uid-2", "class-1", otherName, func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = "volume-2" })
	for name, c := range map[string]struct {
		// mine is released() if nil.
		mine    *v1.PersistentVolume
		otherPV *v1.PersistentVolume
		also    []runtime.Object
		live    func(*v1.PersistentVolume)
		wants   string
	}{
		"bound":              {otherPV: otherPV(v1.VolumeBound, del), wants: "is Bound with the policy Delete"},
		"bound, by hand":     {otherPV: otherPV(v1.VolumeBound, retain, func(v *v1.PersistentVolume) { v.Annotations, v.Finalizers = nil, nil }), wants: "is Bound with the policy Retain"},
		"available":          {otherPV: otherPV(v1.VolumeAvailable, del), wants: "is Available"},
		"pending":            {otherPV: otherPV(v1.VolumePending, del), wants: "is Pending"},
		"failed":             {otherPV: otherPV(v1.VolumeFailed, del), wants: "is Failed"},
		"retained":           {otherPV: otherPV(v1.VolumeReleased, retain), wants: "is Released with the policy Retain"},
		"its claim is there": {otherPV: otherPV(v1.VolumeReleased, del), also: []runtime.Object{claim2}, wants: "has a claim. "},
		"of another provisioner": {otherPV: otherPV(v1.VolumeReleased, del, func(v *v1.PersistentVolume) {
			v.Annotations[AnnotationProvisionedBy] = otherName
		}), wants: "is Released"},
		"finalizer removed externally": {otherPV: otherPV(v1.VolumeReleased, del, withFinalizers("someone/else"), terminating), wants: "is Released"},
		"bound again, stale cache":     {otherPV: otherPV(v1.VolumeReleased, del), live: func(v *v1.PersistentVolume) { v.Status.Phase = v1.VolumeBound }, wants: "is Bound"},
		"retained now, stale cache":    {otherPV: otherPV(v1.VolumeReleased, del), live: func(v *v1.PersistentVolume) { v.Spec.PersistentVolumeReclaimPolicy = retain }, wants: "the policy Retain"},
		"of another driver":            {otherPV: otherPV(v1.VolumeBound, del, csiVolume(otherName, "h"))},
		"of another volume":            {otherPV: otherPV(v1.VolumeBound, del, csiVolume(ourName, "other"))},
		"gone, stale cache":            {otherPV: otherPV(v1.VolumeReleased, del), live: func(v *v1.PersistentVolume) { v.UID = "another" }},
		"a claim with another UID":     {otherPV: otherPV(v1.VolumeReleased, del, claimed("uid-3")), also: []runtime.Object{claim2}, wants: "has a claim. "},
		"another claim of its name": {otherPV: otherPV(v1.VolumeReleased, del, claimed("uid-3")), also: []runtime.Object{
			claim("claim-1", "uid-2", "class-1", otherName),
		}},
		"is to be deleted in its turn": {otherPV: otherPV(v1.VolumeReleased, del)},
		"bound, in-tree":               {otherPV: otherPV(v1.VolumeBound, del, inTree("h")), wants: "is Bound with the policy Delete"},
		"bound, of an in-tree one":     {mine: released(inTree("h")), otherPV: otherPV(v1.VolumeBound, retain), wants: "is Bound with the policy Retain"},
		"both in-tree, to be deleted":  {mine: released(inTree("h")), otherPV: otherPV(v1.VolumeReleased, del, inTree("h"))},
		"in-tree, of another volume":   {mine: released(inTree("h")), otherPV: otherPV(v1.VolumeBound, del, inTree("other"))},
	} {
		runInBubble(t, name, func(t *testing.T) {
			// One worker makes the order deterministic.
			mine := c.mine
			if mine == nil {
				mine = released()
			}
			s := setup{objects: append(c.also, mine, c.otherPV), noResync: true, exponential: true, options: []Option{WithWorkers(1), WithTranslation(translated)}}
			if c.live != nil {
				s.before = answersWith(func(v *v1.PersistentVolume) {
					if v.Name == "volume-2" {
						c.live(v)
					}
				})
			}
			f := newFixture(t, s)
			f.advance(5)
			_, removed := f.stub.calls()
			if c.wants == "" {
				if removed != 1 || f.pvs()["volume-1"] != nil {
					t.Errorf("deleted %d times, PersistentVolumes %v", removed, f.pvs())
				}
				return
			}
			var reported []string
			for _, e := range f.drainEvents() {
				if strings.Contains(e, "PersistentVolume volume-2 refers to the same volume") {
					reported = append(reported, e)
				}
			}
			if removed != 0 || len(reported) != 1 || !strings.HasPrefix(reported[0], "Warning VolumeDeleteRefused The volume is not deleted") ||
				!strings.Contains(reported[0], c.wants) || !strings.Contains(reported[0], "PersistentVolume volume-1 alone, set its persistentVolumeReclaimPolicy to Retain and delete it") {
				t.Fatalf("deleted %d times, events %q", removed, reported)
			}
			if strings.Contains(c.wants, "has a claim") {
				f.deleteClaim("claim-1")
			} else {
				f.editPV("volume-2", func(v *v1.PersistentVolume) { terminating(v); v.Finalizers = nil })
			}
			f.advance(1)
			f.wantDeletes(1)
			f.wantPVs(0)
			nothingRemembered(t, f)
		})
	}
}

// The event's advice works, and deletes no volume.
func TestGivingUpOneOfTwoPersistentVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: []runtime.Object{released(), otherPV(v1.VolumeBound, del)}, noResync: true})
		f.advance(1)
		f.editPV("volume-1", func(v *v1.PersistentVolume) { v.Spec.PersistentVolumeReclaimPolicy = retain })
		f.advance(1)
		f.deletePV("volume-1")
		f.advance(1)
		if _, removed := f.stub.calls(); removed != 0 || len(f.pvs()) != 1 || f.pvs()["volume-2"] == nil {
			t.Errorf("deleted %d times, left %v", removed, f.pvs())
		}
		nothingRemembered(t, f)
	})
}

func TestSharedVolumeIsDeletedWithLastPV(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: []runtime.Object{released(), otherPV(v1.VolumeBound, del)}, noResync: true})
		f.advance(1)
		f.wantDeletes(0)
		f.release("volume-2")
		f.advance(1)
		f.wantDeletes(1)
		f.wantPVs(0)
		nothingRemembered(t, f)
	})
}

// The volume is deleted once, even if the call is slow or fails at first.
func TestManyReleasedPersistentVolumesOfOneVolume(t *testing.T) {
	for name, c := range map[string]struct {
		takes    time.Duration
		failures int32
	}{
		"at once": {}, "slowly": {takes: 10 * time.Second}, "after failures": {failures: 3}, "after slow failures": {takes: time.Second, failures: 3},
	} {
		for _, workers := range []int{1, 4} {
			runInBubble(t, fmt.Sprintf("%s, %d workers", name, workers), func(t *testing.T) {
				var objects []runtime.Object
				for i := range 3 {
					objects = append(objects, released(claimed(types.UID(fmt.Sprint("gone-", i))), func(v *v1.PersistentVolume) {
						v.Name, v.UID = fmt.Sprint("volume-", i), types.UID(fmt.Sprint("uid-volume-", i))
					}))
				}
				var now, worked, failed atomic.Int32
				m := &stub{remove: func(*v1.PersistentVolume) error {
					if now.Add(1) > 1 {
						t.Error("two calls at once for one volume")
					}
					defer now.Add(-1)
					time.Sleep(c.takes)
					if failed.Add(1) <= c.failures {
						return errors.New("fake error")
					}
					worked.Add(1)
					return nil
				}}
				f := newFixture(t, setup{objects: objects, stub: m, noResync: true, exponential: true, options: []Option{WithWorkers(workers)}})
				sleep(pollInterval - time.Second) // before anything is polled
				if _, removed := m.calls(); worked.Load() != 1 || removed != int(c.failures)+1 || len(f.pvs()) != 0 {
					t.Errorf("deleted %d times in %d calls, left %v", worked.Load(), removed, f.pvs())
				}
				nothingRemembered(t, f)
			})
		}
	}
}

func TestPVsOfOneVolumeKeepTheirBackoff(t *testing.T) {
	// Each PersistentVolume backs off from 1 s to 1 min, plus jitter.
	for takes, calls := range map[time.Duration]struct{ least, most int }{10 * time.Millisecond: {20, 36}, 15 * time.Second: {12, 24}} {
		runInBubble(t, takes.String(), func(t *testing.T) {
			m := failingStub()
			remove := m.remove
			m.remove = func(v *v1.PersistentVolume) error {
				time.Sleep(takes)
				return remove(v)
			}
			f := newFixture(t, setup{
				objects: []runtime.Object{released(), otherPV(v1.VolumeReleased, del)}, stub: m, noResync: true, exponential: true,
				options: []Option{WithRetryInterval(time.Second, time.Minute)},
			})
			sleep(10 * time.Minute)
			if _, removed := f.stub.calls(); removed < calls.least || removed > calls.most {
				t.Errorf("%d calls in ten minutes", removed)
			}
		})
	}
}

func TestUnreadablePVKeepsSharedVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var readable atomic.Bool
		f := newFixture(t, setup{objects: []runtime.Object{released(), otherPV(v1.VolumeReleased, del)}, options: []Option{WithWorkers(1)}, before: func(c *fakeapi.Server) {
			c.PrependReactor("get", "persistentvolumes", func(action clienttesting.Action) (bool, runtime.Object, error) {
				if readable.Load() || action.(clienttesting.GetAction).GetName() != "volume-2" {
					return false, nil, nil
				}
				return true, nil, errFake
			})
		}})
		f.advance(5)
		f.wantDeletes(0)
		readable.Store(true)
		f.advance(20)
		f.wantDeletes(1)
		f.wantPVs(0)
	})
}

func TestPVOfAnotherNodeKeepsSharedVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: []runtime.Object{released(), otherPV(v1.VolumeReleased, del)}, noResync: true, wrap: func(m *stub) Provisioner {
			return &sharing{stub: m, guard: func(v *v1.PersistentVolume) bool { return v.Name == "volume-1" }}
		}})
		f.advance(5)
		f.wantDeletes(0)
		f.wantPVs(2)
	})
}

func TestVolumeDeletedForAnotherPVIsNotDeletedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{noResync: true})
		f.advance(1)
		mine := released()
		f.ctrl.setDeleted(mine.UID, volumeDeleted)
		done, err := f.ctrl.deleteOnce(t.Context(), mine)
		if _, removed := f.stub.calls(); !done || err != nil || removed != 0 {
			t.Errorf("done %v, %v; deleted %d times", done, err, removed)
		}
	})
}

// aws-ebs 1396: a user has removed claimRef or its UID.
func TestVolumeMarkedForReuseIsNotDeleted(t *testing.T) {
	for how, ref := range map[string]*v1.ObjectReference{"no claimRef": nil, "no UID": {Namespace: "default", Name: "claim-1"}} {
		unclaimed := func(v *v1.PersistentVolume) { v.Spec.ClaimRef = ref }
		otherPV := func(v *v1.PersistentVolume) { v.Name, v.UID = "volume-2", "uid-volume-2" }
		next := claim("claim-1", "uid-2", "class-1", otherName, func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = "volume-1" })
		for name, s := range map[string]setup{
			"seen":                    {objects: []runtime.Object{released(unclaimed)}},
			"not seen yet":            {objects: []runtime.Object{released()}, before: answersWith(unclaimed)},
			"its next claim is there": {objects: []runtime.Object{released(unclaimed), next}},
			"of two":                  {objects: []runtime.Object{released(), released(unclaimed, otherPV)}},
		} {
			runInBubble(t, how+", "+name, func(t *testing.T) {
				f := newFixture(t, s)
				f.advance(30)
				if _, removed := f.stub.calls(); removed != 0 || len(f.pvs()) == 0 {
					t.Errorf("deleted %d times, %d left", removed, len(f.pvs()))
				}
			})
		}
	}
}

// Hundreds of volumes may wait for hours.
func TestWaitingForDetachSendsNoRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		name := "volume-1"
		f := newFixture(t, setup{
			objects: []runtime.Object{released(csiVolume(ourName, "h")), &storagev1.VolumeAttachment{
				ObjectMeta: metav1.ObjectMeta{Name: "va"},
				Spec:       storagev1.VolumeAttachmentSpec{Attacher: ourName, NodeName: "n", Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &name}},
			}},
			noResync: true, options: []Option{WithVolumeAttachments(nil)},
		})
		sleep(time.Second)
		f.client.ClearActions()
		sleep(time.Hour)
		if n := len(f.client.Actions()); n > 0 {
			t.Errorf("%d requests in an hour, the first %v", n, f.client.Actions()[0])
		}
		if _, removed := f.stub.calls(); removed > 0 {
			t.Error("the volume was deleted")
		}
	})
}
