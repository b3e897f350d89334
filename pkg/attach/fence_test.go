package attach

import (
	"context"
	"errors"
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
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestFence(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.attach("va1", "a", "n1")
		r.api.Add(va("va2", "a", "n2"))
		fakeapi.Delete[v1.Node](r.api, "", "n1")
		fakeapi.Delete[storagev1.CSINode](r.api, "", "n1")
		r.addFenceRecord("va1")
		r.advance(time.Second)
		wantCalls(t, r, "publish h-a id-n1") // the record alone unpublishes nothing
		r.mustFence(t, "va1")
		r.advance(10 * time.Millisecond)
		wantAttached(t, r, "va2", true)
		wantAttached(t, r, "va1", true) // until it is deleted
		if err := r.fence("va1"); err != nil {
			t.Errorf("a second time: %v", err)
		}
		r.mustDetach(t, "va1")
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1", "publish h-a id-n2")
	})
}

// Otherwise the publish could undo the fence.
func TestFenceWaitsForThePublishInFlight(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.driver.setFor("publish", anyNode, behaviour{effect: true, takes: time.Hour})
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		r.addFenceRecord("va")
		began := time.Now()
		r.mustFence(t, "va")
		if d := time.Since(began); d < 28*time.Second || d > 30*time.Second {
			t.Errorf("the fence took %v, want the rest of the call's 15 s, and 15 s in which it may take effect", d)
		}
		wantPublished(t, r, "h-a", "id-n1", false)
		r.advance(time.Hour)
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1")
	})
}

func TestFenceThatFails(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.attach("va1", "a", "n1")
		r.api.Add(va("va2", "a", "n2"))
		r.addFenceRecord("va1")
		r.driver.set(behaviour{err: errRefused})
		if err := r.fence("va1"); !errors.Is(err, error(errRefused)) {
			t.Fatalf("error is %v", err)
		}
		r.advance(time.Hour)
		wantAttached(t, r, "va2", false)
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1")
		r.driver.set(healthy)
		r.mustFence(t, "va1")
		r.advance(time.Second)
		wantAttached(t, r, "va2", true)
	})
}

// The node gets the volume back only once the hold is gone, by a live read.
func TestFencedNodeIsHeld(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), rwo("b"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		r.hold("n1", "h-a")
		r.addFenceRecord("va")
		r.mustFence(t, "va")
		r.deleteVA("va")
		r.advance(time.Second)
		if r.c.Holds("h-a") {
			t.Error("a fenced key without a VolumeAttachment holds its volume")
		}
		r.api.Add(va("va", "a", "n1"))
		r.api.Add(va("vb", "b", "n1"))
		r.advance(time.Hour)
		wantAttached(t, r, "va", false)
		wantAttached(t, r, "vb", false) // it could get the LUN of the fenced mount
		r.hold("n1")
		r.advance(10 * time.Millisecond)
		wantAttached(t, r, "va", true)
		wantAttached(t, r, "vb", true)
	})
}

// The other volume could get the LUN that the fence frees.
func TestFenceWaitsForPublishesOfOtherVolumes(t *testing.T) {
	for name, slowDown := range map[string]func(*fakeDriver){
		"in flight": func(d *fakeDriver) { d.setFor("publish", anyNode, behaviour{effect: true, takes: 10 * time.Second}) },
		"timed out": func(d *fakeDriver) { d.lateBy("publish", 10*time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(newFakeDriver("h-a"), rwo("a"), rwo("b"), node("n1"))
			r.test(t, func(t *testing.T) {
				r.mustAttach(t, "va", "a", "n1")
				slowDown(r.driver)
				r.attach("vb", "b", "n1")
				r.hold("n1", "h-a")
				r.addFenceRecord("va")
				began := time.Now()
				r.mustFence(t, "va")
				wantPublished(t, r, "h-b", "id-n1", true)
				if d := time.Since(began); d < 8*time.Second {
					t.Errorf("the fence waited only %v", d)
				}
			})
		})
	}
}

// A fenced key expires after fencedRetention, even if Fence itself created it.
func TestFencedKeyIsForgotten(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), rwo("b"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		r.addFenceRecord("va")
		r.mustFence(t, "va")
		r.deleteVA("va")
		gone := published("vb", "b", "n1", true)
		gone.Annotations[volume.AnnotationFenced] = "{}"
		if err := r.c.Fence(context.Background(), gone); err != nil {
			t.Fatal(err)
		}
		fenced := func() int {
			byState := r.c.ledger.count()
			return byState[Fenced]
		}
		r.advance(fencedRetention / 2)
		if n := fenced(); n != 2 {
			t.Errorf("%d fenced keys, want both", n)
		}
		r.api.Add(va("va", "a", "n1")) // restarts the retention
		r.advance(time.Second)
		wantAttached(t, r, "va", true)
		r.addFenceRecord("va")
		r.mustFence(t, "va")
		r.deleteVA("va")
		r.advance(fencedRetention/2 + time.Minute)
		if n := fenced(); n != 1 {
			t.Errorf("%d fenced keys, want the one that was fenced last", n)
		}
		r.advance(fencedRetention)
		if n := fenced(); n != 0 || len(r.c.Volumes()) != 0 {
			t.Errorf("%d fenced keys are never forgotten: %+v", n, r.c.Volumes())
		}
	})
}

// A previous leader's hold blocks a publish, and so does an unreadable hold.
func TestHoldAfterRestart(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.hold("n1", "h-a")
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		r.advance(time.Hour)
		wantCalls(t, r)
		fakeapi.Edit(r.api, "", "n1", func(o *v1.Node) {
			annotate(o, volume.HoldKey(testDriver), "{nonsense")
		})
		r.advance(time.Hour)
		wantCalls(t, r)
		r.hold("n1")
		r.advance(time.Second)
		wantAttached(t, r, "va", true)
	})
}

func TestRecordForbidsPublish(t *testing.T) {
	fenced := va("va", "a", "n1")
	annotate(fenced, volume.AnnotationFenced, "unreadable")
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), fenced)
	r.test(t, func(t *testing.T) {
		r.advance(time.Hour)
		wantCalls(t, r)
		// Never published and no ID recorded: the node's own is used.
		r.mustFence(t, "va")
		wantCalls(t, r, "unpublish h-a id-n1")
	})
}

func TestLastingFenceRecordIsReportedOnce(t *testing.T) {
	for what, value := range map[string]string{
		"was written for another one": `{"node":"n1","targets":[{"pv":"a","node":"n1","volumeAttachmentUID":"old"}]}`,
		"has not finished":            `{"node":"n1","targets":[{"pv":"a","node":"n1","volumeAttachmentUID":"mine"}]}`,
		"cannot be read":              "nonsense",
	} {
		t.Run(what, func(t *testing.T) {
			r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
			r.test(t, func(t *testing.T) {
				a := va("va", "a", "n1")
				a.UID = "mine"
				annotate(a, volume.AnnotationFenced, value)
				r.api.Add(a)
				r.advance(50 * time.Second)
				if e := r.va("va").Status.AttachError; e != nil || len(r.events.Events) > 0 {
					t.Errorf("shown at once: %v", e)
				}
				r.advance(time.Minute)
				r.restart()
				r.advance(time.Hour)
				wantError(t, r.va("va").Status.AttachError, what)
				if n := len(r.events.Events); n != 1 || r.statusPatches() != 1 {
					t.Errorf("%d events, %d writes of the status, want one of each", n, r.statusPatches())
				}
				wantCalls(t, r)
				fakeapi.Edit(r.api, "", "va", func(o *storagev1.VolumeAttachment) { annotate(o, "other", "") })
				r.advance(time.Second)
				if e := wantAttached(t, r, "va", true).Status.AttachError; e != nil {
					t.Errorf("attachError stays: %v", e)
				}
			})
		})
	}
}

// A change between the decision and the intent causes a conflict, and nothing is published.
func TestIntentConflicts(t *testing.T) {
	for name, meanwhile := range map[string]func(*storagev1.VolumeAttachment){
		"fence record": func(a *storagev1.VolumeAttachment) { annotate(a, volume.AnnotationFenced, "{}") },
		"deletion": func(a *storagev1.VolumeAttachment) {
			a.DeletionTimestamp, a.Finalizers = &metav1.Time{Time: time.Now()}, []string{"other"}
		},
		"successor": func(a *storagev1.VolumeAttachment) { a.UID = "another"; annotate(a, volume.AnnotationFenced, "{}") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
			done := false
			r.onPatch(func(resource, sub string) (error, error) {
				if resource == "volumeattachments" && sub == "" && !done {
					done = true
					fakeapi.Edit(r.api, "", "va", meanwhile)
				}
				return nil, nil
			})
			r.test(t, func(t *testing.T) {
				r.api.Add(va("va", "a", "n1"))
				r.advance(time.Hour)
				wantCalls(t, r)
				if f := r.va("va").Finalizers; !done || slices.Contains(f, finalizer) {
					t.Errorf("the intent was written: %v, finalizers %v", done, f)
				}
			})
		})
	}
}

// The informer may not have the fence record yet.
func TestRepublishReadsLive(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.driver.set(behaviour{err: errTimeout})
	r.api.PrependReactor("get", "volumeattachments", func(clienttesting.Action) (bool, runtime.Object, error) {
		live := r.va("va")
		live.Annotations[volume.AnnotationFenced] = "{}"
		return true, live, nil
	})
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		r.advance(500 * time.Millisecond)
		r.driver.set(healthy)
		r.advance(time.Hour)
		wantCalls(t, r, "publish h-a id-n1")
	})
}

// The hold may be the previous leader's last write. After the hold-off, one read per node is enough.
func TestFirstPublishReadsTheHoldLive(t *testing.T) {
	r := newFixture(newFakeDriver(), rwo("a"), rwo("b"), rwo("c"), rwo("d"), rwo("e"), node("n1"), node("n2"))
	var reads atomic.Int64
	var held atomic.Bool
	held.Store(true)
	r.api.PrependReactor("get", "nodes", func(a clienttesting.Action) (bool, runtime.Object, error) {
		name := a.(clienttesting.GetAction).GetName()
		reads.Add(1)
		if name != "n1" || !held.Load() {
			return false, nil, nil
		}
		live := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		value, err := volume.HoldRecord{Volumes: []volume.HeldVolume{{Handle: "h-a", Fenced: true}}}.Encode()
		must(err)
		annotate(live, volume.HoldKey(testDriver), value)
		return true, live, nil
	})
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		r.api.Add(va("vb", "b", "n1"))
		r.advance(20 * time.Minute)
		wantCalls(t, r)
		wantAttached(t, r, "va", false)
		held.Store(false)
		r.advance(20 * time.Minute)
		wantAttached(t, r, "va", true)
		r.api.Add(va("vb2", "b", "n2"))
		r.api.Add(va("vd", "d", "n2"))
		r.deleteVA("vb")
		r.advance(time.Second)
		before := reads.Load()
		r.api.Add(va("vc", "c", "n1"))
		r.api.Add(va("ve", "e", "n2"))
		r.deleteVA("vd")
		r.advance(time.Second)
		r.attach("vd", "d", "n1")
		wantAttached(t, r, "vc", true)
		wantAttached(t, r, "vd", true)
		wantAttached(t, r, "ve", true)
		if n := reads.Load() - before; n != 0 {
			t.Errorf("%d reads of Nodes that are known, want none", n)
		}
	})
}

func TestFenceRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unknown := va("unknown", "a", "n2")
		annotate(unknown, volume.AnnotationFenced, "{}")
		nowhere := va("nowhere", "none", "n1")
		annotate(nowhere, volume.AnnotationFenced, "{}")
		foreign := va("foreign", "a", "n1")
		foreign.Spec.Attacher = "other.example.com"
		r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), va("bare", "a", "n1"), unknown, nowhere, foreign)
		r.run(t, func(t *testing.T) {
			r.advance(time.Second)
			calls := r.driver.log()
			for name, want := range map[string]string{
				"bare": "no fence record", "unknown": "node ID", "nowhere": "does not exist", "foreign": "belongs to",
			} {
				if err := r.fence(name); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("%s: error is %v, want %q", name, err, want)
				}
			}
			stale := r.addFenceRecord("bare")
			r.deleteVA("bare")
			r.advance(time.Second)
			r.attach("bare", "a", "n1")
			if err := r.c.Fence(context.Background(), stale); err == nil || !strings.Contains(err.Error(), "recreated") {
				t.Errorf("fence of a predecessor: %v", err)
			}
			wantAttached(t, r, "bare", true)
			if !strings.HasPrefix(r.driver.log(), calls) || !r.driver.has("h-a", "id-n1") {
				t.Errorf("calls:\n%s", r.driver.log())
			}
		})
		if err := r.fence("bare"); err == nil || !strings.Contains(err.Error(), "stopped") {
			t.Errorf("after the end: %v", err)
		}
	})
}

func TestFenceIsBoundedByItsContext(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", false))
	r.driver.set(behaviour{err: errTimeout})
	r.test(t, func(t *testing.T) {
		calls := r.driver.log()
		r.addFenceRecord("va")
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := r.c.Fence(ctx, r.va("va")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("error is %v", err)
		}
		wantCalls(t, r, calls)
	})
}

// The informer may not have the hold yet that this leader has written for the fence.
func TestPublishAfterAFenceReadsTheHoldLive(t *testing.T) {
	r := newFixture(newFakeDriver(), rwo("a"), rwo("b"), node("n1"))
	var held atomic.Bool
	r.api.PrependReactor("get", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
		live := &v1.Node{}
		annotate(live, volume.HoldKey(testDriver), `{"volumes":[{"handle":"h-a","fenced":true}]}`)
		return held.Load(), live, nil
	})
	r.test(t, func(t *testing.T) {
		r.advance(time.Hour)
		r.mustAttach(t, "va", "a", "n1")
		held.Store(true)
		r.addFenceRecord("va")
		r.mustFence(t, "va")
		r.attach("vb", "b", "n1")
		wantPublished(t, r, "h-b", "id-n1", false)
	})
}
