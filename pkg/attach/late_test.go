package attach

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// untilAttached lets time pass until a VolumeAttachment is attached.
func (r *fixture) untilAttached(name string) {
	for range 1000 {
		if r.va(name).Status.Attached {
			return
		}
		r.advance(time.Second)
	}
	panic(name + " is never attached")
}

// An uncertain publish and a new node ID must not detach the volume of a running pod.
func TestUncertainPublishSurvivesNewNodeID(t *testing.T) {
	// Leader A died during its publish.
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", false))
	r.test(t, func(t *testing.T) {
		r.untilAttached("va") // B finished it: the pod runs now
		r.stop()              // a rollout of the driver: B drains, and nodes get another ID
		r.setNodeID("n1", "new-n1")
		r.start()
		r.advance(time.Hour)
		if n := r.driver.count("unpublish"); n != 0 {
			t.Errorf("detached under the pod:\n%s", r.driver.log())
		}
	})
}

// A late unpublish for a machine's old name would also detach the volume from its new name.
func TestLateUnpublishOfTheSameMachine(t *testing.T) {
	deleted := published("va1", "a", "n1", true)
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), deleted)
	r.driver.apply("publish", "h-a", "id-n1")
	r.deleteVA("va1")
	// The machine registers under a new name.
	fakeapi.Delete[storagev1.CSINode](r.api, "", "n1")
	fakeapi.Delete[v1.Node](r.api, "", "n1")
	r.api.Add(node("n2")[0])
	r.api.Add(csiNode("n2", "id-n1"))
	r.api.Add(va("va2", "a", "n2"))
	r.test(t, func(t *testing.T) {
		r.advance(8 * time.Second)
		r.driver.alter("unpublish", "h-a", "id-n1") // the previous leader's call
		r.advance(time.Hour)
		wantPublished(t, r, "h-a", "id-n1", true)
	})
}

// A late publish must not be forgotten when the annotated VolumeAttachment is deleted.
func TestLatePublishOutlivesItsAttachment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Leader A died during its publish for va1.
		two := rwoWithHandle("b", "h-a")
		r := newFixture(newFakeDriver("h-a"), rwo("a"), two, node("n1"), node("n2"), published("va1", "a", "n1", false))
		r.config = func(cfg *Config) { cfg.HoldOff = time.Minute }
		time.AfterFunc(20*time.Second, func() { r.driver.alter("publish", "h-a", "id-n1") }) // A's call
		r.run(t, func(t *testing.T) {
			r.untilAttached("va1")
			r.api.Add(va("second", "b", "n1"))
			r.untilAttached("second")
			r.deleteVA("va1")
			r.advance(time.Second)
			r.restart() // B dies as well
			r.deleteVA("second")
			r.api.Add(va("va2", "a", "n2"))
			r.advance(10 * time.Minute)
			wantAttached(t, r, "va2", true)
		})
	})
}

// A late unpublish is still awaited after a crash followed by a drain.
func TestLateUnpublishAfterADrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", true))
		r.config = func(cfg *Config) { cfg.HoldOff = 10 * time.Minute }
		r.driver.apply("publish", "h-a", "id-n1")
		r.deleteVA("va") // the previous leader died during the unpublish
		time.AfterFunc(5*time.Minute, func() { r.driver.alter("unpublish", "h-a", "id-n1") })
		r.run(t, func(t *testing.T) {
			for r.va("va") != nil {
				r.advance(time.Second)
			}
			r.api.Add(va("va", "a", "n1")) // the pod again, on the same node
			r.advance(10 * time.Second)
			r.restart() // a rollout
			r.untilAttached("va")
			r.advance(time.Hour)
			wantPublished(t, r, "h-a", "id-n1", true)
		})
	})
}

// Committing a second VolumeAttachment must annotate its late publish, because the first may be gone
// before the next leader starts.
func TestCommitAnnotatesLatePublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		second := rwoWithHandle("b", "h-a")
		r := newFixture(newFakeDriver("h-a"), rwo("a"), second, node("n1"), node("n2"),
			published("va1", "a", "n1", true), published("va2", "b", "n1", false))
		r.config = func(cfg *Config) { cfg.HoldOff = time.Minute }
		r.driver.apply("publish", "h-a", "id-n1")
		time.AfterFunc(20*time.Second, func() { r.driver.alter("publish", "h-a", "id-n1") })
		r.run(t, func(t *testing.T) {
			wantAttached(t, r, "va2", true)
			r.restart()
			r.deleteVA("va1")
			r.deleteVA("va2")
			r.api.Add(va("va3", "a", "n2"))
			r.advance(10 * time.Minute)
			wantAttached(t, r, "va3", true)
		})
	})
}

// A publish times out and takes effect after the VolumeAttachment is deleted. The volume is still
// detached before the other node gets it.
func TestLatePublishIsDetached(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.driver.lateBy("publish", 10*time.Second)
		r.api.Add(va("va1", "a", "n1"))
		r.advance(DefaultTimeout) // the call has just timed out
		r.deleteVA("va1")
		r.driver.set(healthy)
		r.api.Add(va("va2", "a", "n2"))
		r.advance(time.Minute)
		wantGone(t, r, "va1")
		wantAttached(t, r, "va2", true)
		wantPublished(t, r, "h-a", "id-n1", false)
		if events := strings.Join(r.drainEvents(), "\n"); !strings.Contains(events, ReasonWaitingForCalls) {
			t.Errorf("no event explains the wait:\n%s", events)
		}
	})
}

// An unpublish times out, its retry succeeds, and the pod returns to the node. The publish waits until
// the first unpublish can no longer undo it.
func TestLateUnpublishDelaysANewPublish(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.mustAttach(t, "va", "a", "n1")
		r.driver.lateBy("unpublish", 10*time.Second)
		r.deleteVA("va")
		r.advance(DefaultTimeout)
		r.driver.set(healthy)
		r.advance(2 * time.Second)
		wantGone(t, r, "va")
		r.api.Add(va("va", "a", "n1"))
		r.advance(time.Hour)
		wantAttached(t, r, "va", true)
		wantPublished(t, r, "h-a", "id-n1", true)
	})
}

// A fence is acknowledged only once no publish can undo it.
func TestFenceOutlastsALatePublish(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.driver.lateBy("publish", 10*time.Second)
		r.api.Add(va("va", "a", "n1"))
		r.advance(DefaultTimeout)
		r.driver.set(healthy)
		if err := r.c.Fence(t.Context(), r.addFenceRecord("va")); err != nil {
			t.Fatal(err)
		}
		r.advance(time.Hour)
		wantPublished(t, r, "h-a", "id-n1", false)
	})
}

// The leader dies or drains between the lost answer and the late effect.
func TestChangeOfLeaderBeforeTheLateEffect(t *testing.T) {
	for _, attachedBefore := range []bool{false, true} {
		r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
		r.test(t, func(t *testing.T) {
			r.driver.lateBy("publish", 10*time.Second)
			r.api.Add(va("va1", "a", "n1"))
			r.advance(DefaultTimeout)
			r.driver.set(healthy)
			if attachedBefore { // the retry succeeds, so only the annotation records the first call
				r.advance(2 * time.Second)
				wantAttached(t, r, "va1", true)
			}
			r.deleteVA("va1")
			r.restart()
			r.api.Add(va("va2", "a", "n2"))
			r.advance(time.Minute)
			wantGone(t, r, "va1")
			wantAttached(t, r, "va2", true)
			wantPublished(t, r, "h-a", "id-n1", false)
		})
	}
}

func TestAnnotationIsRemovedAfterLateCalls(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.driver.lateBy("publish", 10*time.Second)
		r.api.Add(va("va", "a", "n1"))
		r.advance(DefaultTimeout)
		r.driver.set(healthy)
		r.advance(2 * time.Second)
		if a := wantAttached(t, r, "va", true); !markedUncertain(a) {
			t.Errorf("the late call is not annotated: %v", a.Annotations)
		}
		r.advance(time.Minute)
		if a := wantAttached(t, r, "va", true); markedUncertain(a) {
			t.Errorf("still written: %v", a.Annotations)
		}
	})
}

func TestAnsweredPublishDelaysNoDetach(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		full := &callError{8, volume.OutcomeUncertain, "the node is full"}
		r.driver.setFor("publish", "id-n1", behaviour{err: full})
		r.api.Add(va("va1", "a", "n1"))
		r.advance(time.Second / 2)
		r.deleteVA("va1")
		r.mustAttach(t, "va2", "a", "n2")
	})
}

// Some drivers detach from whichever node has the volume.
func TestDetachIsNotRepeatedAfterAMove(t *testing.T) {
	for name, fail := range map[string]func(*fixture){
		"Internal": func(r *fixture) {
			r.driver.set(behaviour{err: &callError{codes.Internal, volume.OutcomeUncertain, "busy"}})
		},
		"a timeout":          func(r *fixture) { r.driver.set(behaviour{err: errTimeout}) },
		"a change of leader": func(r *fixture) { r.api.Add(published("va1", "a", "n1", false)) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
			if fail(r); r.va("va1") == nil {
				r.api.Add(va("va1", "a", "n1"))
			}
			r.test(t, func(t *testing.T) {
				r.advance(time.Second)
				r.driver.set(healthy)
				r.untilAttached("va1")
				r.deleteVA("va1")
				r.api.Add(va("va2", "a", "n2"))
				r.untilAttached("va2")
				r.advance(time.Hour)
				if n := r.driver.count("unpublish"); n != 1 {
					t.Errorf("%d unpublishes:\n%s", n, r.driver.log())
				}
			})
		})
	}
}

// external-attacher has left a VolumeAttachment whose publish the driver keeps refusing.
func TestWaitingAttachmentIsNotDetachedWhileAnotherNodeUsesTheVolume(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"), published("va1", "a", "n1", true), published("va2", "a", "n2", false))
	r.driver.apply("publish", "h-a", "id-n1")
	r.test(t, func(t *testing.T) {
		r.advance(time.Hour)
		wantCalls(t, r)
		r.deleteVA("va1")
		r.untilAttached("va2")
	})
}

func TestVeryLatePublishIsReportedAsAnOrphan(t *testing.T) {
	r := newListingFixture(newFakeDriver("h-a"), nil, rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.driver.lateBy("publish", 6*time.Minute)
		r.api.Add(va("va1", "a", "n1"))
		r.advance(DefaultTimeout)
		r.deleteVA("va1")
		r.driver.set(healthy)
		r.advance(time.Hour)
		wantPublished(t, r, "h-a", "id-n1", true)
		if events := strings.Join(r.drainEvents(), "\n"); !strings.Contains(events, ReasonOrphaned) {
			t.Errorf("no event reports it:\n%s", events)
		}
	})
}
