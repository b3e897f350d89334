package attach

import (
	"slices"
	"strings"
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
)

// A new leader delays only the calls that a late call of the previous leader could undo.
func TestHoldOff(t *testing.T) {
	uncertain := published("uncertain", "d", "n1", true)
	uncertain.Annotations[AnnotationDoubt] = "true"
	r := newFixture(newFakeDriver("h-a", "h-b", "h-c", "h-d", "h-e"), rwo("a"), rwo("b"), rwo("c"), rwo("d"), rwo("e"), node("n1"), node("n2"),
		published("half", "a", "n1", false), published("leaving", "b", "n1", true), published("attached", "c", "n2", true),
		uncertain, published("half-leaving", "e", "n1", false))
	r.config = func(cfg *Config) { cfg.HoldOff = 20 * time.Minute }
	for _, h := range []string{"h-b", "h-d"} {
		r.driver.apply("publish", h, "id-n1")
	}
	r.driver.apply("publish", "h-c", "id-n2")
	r.deleteVA("leaving")
	r.deleteVA("half-leaving")
	r.test(t, func(t *testing.T) { // two seconds are over
		wantAttached(t, r, "half", true)
		wantGone(t, r, "leaving")
		r.addFenceRecord("attached")
		r.mustFence(t, "attached")
		// On the same node again, where an unpublish may come late.
		r.api.Add(va("leaving", "b", "n1"))
		// Published by us, and perhaps once more.
		r.deleteVA("half")
		r.advance(19 * time.Minute)
		wantAttached(t, r, "leaving", false)
		for _, h := range []string{"h-a", "h-d"} {
			wantPublished(t, r, h, "id-n1", true)
		}
		slices.Sort(r.driver.calls)
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-b id-n1", "unpublish h-c id-n2")
		if reported := strings.Join(r.drainEvents(), "\n"); strings.Count(reported, ReasonWaitingForCalls) != 4 {
			t.Errorf("events:\n%s", reported)
		}
		r.advance(2 * time.Minute)
		wantAttached(t, r, "leaving", true)
		wantGone(t, r, "half")
		wantGone(t, r, "half-leaving")
		if a := wantAttached(t, r, "uncertain", true); markedUncertain(a) {
			t.Error("the annotation was not removed")
		}
	})
}

func TestNoHoldOffAfterADrain(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", false))
	r.config = func(cfg *Config) { cfg.Settled = func() bool { return true } }
	r.deleteVA("va")
	r.test(t, func(t *testing.T) {
		wantGone(t, r, "va")
		wantCalls(t, r, "unpublish h-a id-n1")
	})
}

// A late publish is still awaited after a second change of leader.
func TestHoldOffSpansTwoLeaders(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", false))
	r.config = func(cfg *Config) { cfg.HoldOff = time.Minute }
	r.test(t, func(t *testing.T) {
		wantAttached(t, r, "va", true)
		r.restart()
		r.deleteVA("va")
		r.advance(50 * time.Second)
		wantCalls(t, r, "publish h-a id-n1")
		r.advance(10 * time.Second)
		wantGone(t, r, "va")
	})
}

// AnnotationDoubt is written before a republish, and removed once no call can be in flight.
func TestRepublishIsAnnotatedFirst(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", true))
	r.config = func(cfg *Config) {
		cfg.Evidence, cfg.Capabilities = r.driver, func() Capabilities { return Capabilities{TellsPublished: true} }
	}
	r.driver.alter("unpublish", "h-a", "id-n1") // it lists the volume, and on no node
	annotated := 0
	r.driver.setFunc(func(method, _, _ string) behaviour {
		if method == "publish" && markedUncertain(r.va("va")) {
			annotated++
		}
		return healthy
	})
	r.test(t, func(t *testing.T) { // the driver does not list it, and so it is published again
		r.advance(5 * time.Minute)
		wantCalls(t, r, "publish h-a id-n1")
		if a := wantAttached(t, r, "va", true); annotated != 1 || markedUncertain(a) {
			t.Errorf("annotated before %d calls; still annotated: %v", annotated, markedUncertain(a))
		}
	})
}

// kk#77324, kk#94912: a volume that was published just before the process died
// is found by its finalizer, and detached.
func TestKK77324_KilledBetweenPublishAndCommit(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.failPatches("volumeattachments", "status", always)
	r.test(t, func(t *testing.T) {
		r.attach("va1", "a", "n1")
		r.stop()
		r.api.SetFault(nil)
		r.deleteVA("va1")
		r.api.Add(va("va2", "a", "n2"))
		r.start()
		r.advance(20 * time.Second)
		wantGone(t, r, "va1")
		wantAttached(t, r, "va2", true)
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1", "publish h-a id-n2")
	})
}

func TestRestartAtRest(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		writes := r.vaPatches()
		r.restart()
		r.advance(time.Hour)
		wantAttached(t, r, "va", true)
		wantCalls(t, r, "publish h-a id-n1")
		if n := r.vaPatches(); n != writes {
			t.Errorf("%d idle writes", n-writes)
		}
	})
}

// A new leader does not know that the fence succeeded, so it unpublishes again on deletion.
func TestRestartBetweenFenceAndDeletion(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.attach("va1", "a", "n1")
		r.addFenceRecord("va1")
		r.mustFence(t, "va1")
		r.restart()
		r.api.Add(va("va2", "a", "n2"))
		r.advance(time.Minute)
		wantAttached(t, r, "va2", false) // this process knows of no acknowledgement
		r.mustDetach(t, "va1")
		wantAttached(t, r, "va2", true)
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1", "unpublish h-a id-n1", "publish h-a id-n2")
	})
}

// Two nodes that were both refused, or both cut off, before a restart do not
// wait for each other.
func TestBothUncertainAfterRestart(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"),
		published("va1", "a", "n1", false), published("va2", "a", "n2", false))
	r.driver.apply("publish", "h-a", "id-n2")
	r.test(t, func(t *testing.T) {
		r.advance(time.Minute)
		one, two := r.va("va1").Status.Attached, r.va("va2").Status.Attached
		if one == two {
			t.Errorf("attached: %v and %v, want one of them\n%s", one, two, r.driver.log())
		}
	})
}

// The previous leader finishes a detach and removes the finalizer before this leader gets to it. The
// next VolumeAttachment still needs a publish.
func TestFormerLeadersDetachComesLate(t *testing.T) {
	d := newFakeDriver("h-a")
	d.alter("publish", "h-a", "id-n1")
	r := newFixture(d, rwo("a"), rwo("slow"), published("slow", "slow", "n1", true), published("va1", "a", "n1", true), node("n1"))
	r.config = func(cfg *Config) { cfg.Workers, cfg.Timeout = 1, time.Minute }
	d.setFunc(func(method, handle, _ string) behaviour {
		if method == "unpublish" && handle == "h-slow" {
			return behaviour{effect: true, takes: 30 * time.Second}
		}
		return healthy
	})
	r.deleteVA("slow")
	r.deleteVA("va1")
	r.test(t, func(t *testing.T) {
		wantCalls(t, r, "unpublish h-slow id-n1")
		d.alter("unpublish", "h-a", "id-n1")
		r.stripFinalizers("va1")
		r.api.Add(va("va1", "a", "n1"))
		r.advance(2 * time.Minute)
		wantAttached(t, r, "va1", true)
		wantPublished(t, r, "h-a", "id-n1", true)
	})
}

// The live list returns a VolumeAttachment whose deletion the informer has already processed.
func TestStaleEntryOfTheLiveListIsForgotten(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	stale := published("stale", "a", "n1", true)
	stale.UID, stale.ResourceVersion = "stale", "1"
	lists := 0
	r.api.PrependReactor("list", "volumeattachments", func(clienttesting.Action) (bool, runtime.Object, error) {
		if lists++; lists == 2 {
			return true, &storagev1.VolumeAttachmentList{Items: []storagev1.VolumeAttachment{*stale}}, nil
		}
		return false, nil, nil
	})
	r.test(t, func(t *testing.T) {
		if lists != 2 {
			t.Fatalf("%d lists", lists)
		}
		r.api.Add(va("va", "a", "n2"))
		r.advance(10 * time.Minute)
		wantAttached(t, r, "va", true)
	})
}
