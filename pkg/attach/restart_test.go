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

// After a change of leader nothing is taken from a node that a call of the former one
// may still bring it to, and nothing put where one may take it away. All else goes on,
// whatever --attacher-timeout is.
func TestHoldOff(t *testing.T) {
	doubtful := published("doubtful", "d", "n1", true)
	doubtful.Annotations[AnnotationDoubt] = "true"
	r := newRig(newFakeDriver("h-a", "h-b", "h-c", "h-d", "h-e"), rwo("a"), rwo("b"), rwo("c"), rwo("d"), rwo("e"), node("n1"),
		published("half", "a", "n1", false), published("leaving", "b", "n1", true), published("attached", "c", "n1", true),
		doubtful, published("half-leaving", "e", "n1", false))
	r.config = func(cfg *Config) { cfg.HoldOff = 20 * time.Minute }
	for _, h := range []string{"h-b", "h-c", "h-d"} {
		r.driver.apply("publish", h, "id-n1")
	}
	r.deleteVA("leaving")
	r.deleteVA("half-leaving")
	r.test(t, func(t *testing.T) { // two seconds are over
		wantAttached(t, r, "half", true)
		wantGone(t, r, "leaving")
		r.record("attached")
		r.mustFence(t, "attached")
		// On the same node again, where an unpublish may come late.
		r.api.Add(va("leaving", "b", "n1"))
		// Published by us, and perhaps once more.
		r.deleteVA("half")
		r.settle(19 * time.Minute)
		wantAttached(t, r, "leaving", false)
		for _, h := range []string{"h-a", "h-d"} {
			wantPublished(t, r, h, "id-n1", true)
		}
		slices.Sort(r.driver.calls)
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-b id-n1", "unpublish h-c id-n1")
		if told := strings.Join(r.told(), "\n"); strings.Count(told, ReasonWaitingForCalls) != 4 {
			t.Errorf("events:\n%s", told)
		}
		r.settle(2 * time.Minute)
		wantAttached(t, r, "leaving", true)
		wantGone(t, r, "half")
		wantGone(t, r, "half-leaving")
		if a := wantAttached(t, r, "doubtful", true); doubted(a) {
			t.Error("the doubt stays")
		}
	})
}

// Where the former leader has let its calls end, nobody waits.
func TestNoHoldOffAfterADrain(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", false))
	r.config = func(cfg *Config) { cfg.Settled = func() bool { return true } }
	r.deleteVA("va")
	r.test(t, func(t *testing.T) {
		wantGone(t, r, "va")
		wantCalls(t, r, "unpublish h-a id-n1")
	})
}

// What a former leader may do late outlives the one after it: what that one has
// published again is not unpublished at once by the next.
func TestHoldOffOfTwo(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", false))
	r.config = func(cfg *Config) { cfg.HoldOff = time.Minute }
	r.test(t, func(t *testing.T) {
		wantAttached(t, r, "va", true)
		r.restart()
		r.deleteVA("va")
		r.settle(50 * time.Second)
		wantCalls(t, r, "publish h-a id-n1")
		r.settle(10 * time.Second)
		wantGone(t, r, "va")
	})
}

// A doubt is written before the call that it is about, and taken back once the
// volume is attached and nothing can be in flight.
func TestDoubt(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", true))
	r.config = func(cfg *Config) {
		cfg.Evidence, cfg.Capabilities = r.driver, func() Capabilities { return Capabilities{TellsPublished: true} }
	}
	r.driver.alter("unpublish", "h-a", "id-n1") // it lists the volume, and on no node
	told := 0
	r.driver.setFunc(func(method, _, _ string) behaviour {
		if method == "publish" && doubted(r.va("va")) {
			told++
		}
		return healthy
	})
	r.test(t, func(t *testing.T) { // the driver does not list it, and so it is published again
		r.settle(5 * time.Minute)
		wantCalls(t, r, "publish h-a id-n1")
		if a := wantAttached(t, r, "va", true); told != 1 || doubted(a) {
			t.Errorf("told before %d calls; in doubt now: %v", told, doubted(a))
		}
	})
}

// kk#77324, kk#94912: a volume that was published just before the process died
// is found by its finalizer, and detached.
func TestKK77324_KilledBetweenPublishAndCommit(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.failing("volumeattachments", "status", always)
	r.test(t, func(t *testing.T) {
		r.attach("va1", "a", "n1")
		r.stop()
		r.api.SetFault(nil)
		r.deleteVA("va1")
		r.api.Add(va("va2", "a", "n2"))
		r.start()
		r.settle(20 * time.Second)
		wantGone(t, r, "va1")
		wantAttached(t, r, "va2", true)
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1", "publish h-a id-n2")
	})
}

// What is attached stays so over a restart, without a call.
func TestRestartAtRest(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		writes := r.vaPatches()
		r.restart()
		r.settle(time.Hour)
		wantAttached(t, r, "va", true)
		wantCalls(t, r, "publish h-a id-n1")
		if n := r.vaPatches(); n != writes {
			t.Errorf("%d idle writes", n-writes)
		}
	})
}

// A fence that the former leader did not see acknowledged is made again, and a
// deleted VolumeAttachment with a record is unpublished again.
func TestRestartBetweenFenceAndDeletion(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.attach("va1", "a", "n1")
		r.record("va1")
		r.mustFence(t, "va1")
		r.restart()
		r.api.Add(va("va2", "a", "n2"))
		r.settle(time.Minute)
		wantAttached(t, r, "va2", false) // this process knows of no acknowledgement
		r.mustDetach(t, "va1")
		wantAttached(t, r, "va2", true)
		wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1", "unpublish h-a id-n1", "publish h-a id-n2")
	})
}

// Two nodes that were both refused, or both cut off, before a restart do not
// wait for each other.
func TestBothUncertainAfterRestart(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"),
		published("va1", "a", "n1", false), published("va2", "a", "n2", false))
	r.driver.apply("publish", "h-a", "id-n2")
	r.test(t, func(t *testing.T) {
		r.settle(time.Minute)
		one, two := r.va("va1").Status.Attached, r.va("va2").Status.Attached
		if one == two {
			t.Errorf("attached: %v and %v, want one of them\n%s", one, two, r.driver.log())
		}
	})
}

// The former leader ends a detach, and takes the finalizer off, before this one has
// come to it. What is attached there next is not taken for there already.
func TestFormerLeadersDetachComesLate(t *testing.T) {
	d := newFakeDriver("h-a")
	d.alter("publish", "h-a", "id-n1")
	r := newRig(d, rwo("a"), rwo("slow"), published("slow", "slow", "n1", true), published("va1", "a", "n1", true), node("n1"))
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
		r.settle(2 * time.Minute)
		wantAttached(t, r, "va1", true)
		wantPublished(t, r, "h-a", "id-n1", true)
	})
}

// The live list has what the informer has seen go already.
func TestGhostOfTheLiveList(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	ghost := published("ghost", "a", "n1", true)
	ghost.UID, ghost.ResourceVersion = "ghost", "1"
	lists := 0
	r.api.PrependReactor("list", "volumeattachments", func(clienttesting.Action) (bool, runtime.Object, error) {
		if lists++; lists == 2 {
			return true, &storagev1.VolumeAttachmentList{Items: []storagev1.VolumeAttachment{*ghost}}, nil
		}
		return false, nil, nil
	})
	r.test(t, func(t *testing.T) {
		if lists != 2 {
			t.Fatalf("%d lists", lists)
		}
		r.api.Add(va("va", "a", "n2"))
		r.settle(10 * time.Minute)
		wantAttached(t, r, "va", true)
	})
}
