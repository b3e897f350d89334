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
	"github.com/ha-sidecar/ha-sidecar/test/fakeapi"
)

// untilAttached lets time pass until a VolumeAttachment is attached.
func (r *rig) untilAttached(name string) {
	for range 1000 {
		if r.va(name).Status.Attached {
			return
		}
		r.settle(time.Second)
	}
	panic(name + " is never attached")
}

// A node's new ID must not cost a running pod its volume because of a doubt.
func TestDoubtAndNewNodeID(t *testing.T) {
	// A died in its publish.
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", false))
	r.test(t, func(t *testing.T) {
		r.untilAttached("va") // B finished it: the pod runs now
		r.stop()              // a rollout of the driver: B drains, and nodes get another ID
		r.setNodeID("n1", "new-n1")
		r.start()
		r.settle(time.Hour)
		if n := r.driver.count("unpublish"); n != 0 {
			t.Errorf("detached under the pod:\n%s", r.driver.log())
		}
	})
}

// A late unpublish of a machine by its former name takes the volume from under its new one.
func TestLateUnpublishOfTheSameMachine(t *testing.T) {
	leaving := published("va1", "a", "n1", true)
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), leaving)
	r.driver.apply("publish", "h-a", "id-n1")
	r.deleteVA("va1")
	// the machine is registered anew under another name
	fakeapi.Delete[storagev1.CSINode](r.api, "", "n1")
	fakeapi.Delete[v1.Node](r.api, "", "n1")
	r.api.Add(node("n2")[0])
	r.api.Add(csiNode("n2", "id-n1"))
	r.api.Add(va("va2", "a", "n2"))
	r.test(t, func(t *testing.T) {
		r.settle(8 * time.Second)
		r.driver.alter("unpublish", "h-a", "id-n1") // A's, within its deadline
		r.settle(time.Hour)
		wantPublished(t, r, "h-a", "id-n1", true)
	})
}

// The doubt has to outlive the one VolumeAttachment it was written on.
func TestLatePublishAndTwin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// A died in its publish for va1; a twin of another PersistentVolume of the same volume.
		two := rwoWithHandle("b", "h-a")
		r := newRig(newFakeDriver("h-a"), rwo("a"), two, node("n1"), node("n2"), published("va1", "a", "n1", false))
		r.config = func(cfg *Config) { cfg.HoldOff = time.Minute }
		time.AfterFunc(20*time.Second, func() { r.driver.alter("publish", "h-a", "id-n1") }) // A's, of at most a minute
		r.run(t, func(t *testing.T) {
			r.untilAttached("va1")
			r.api.Add(va("twin", "b", "n1"))
			r.untilAttached("twin")
			r.deleteVA("va1")
			r.settle(time.Second)
			r.restart() // B dies as well
			r.deleteVA("twin")
			r.api.Add(va("va2", "a", "n2"))
			r.settle(10 * time.Minute)
			wantAttached(t, r, "va2", true)
		})
	})
}

// One crash and a mere drain within the time of a call: the volume goes from under the pod,
// and nobody attaches it again.
func TestLateUnpublishAfterADrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), published("va", "a", "n1", true))
		r.config = func(cfg *Config) { cfg.HoldOff = 10 * time.Minute }
		r.driver.apply("publish", "h-a", "id-n1")
		r.deleteVA("va") // A died while it detached it
		time.AfterFunc(5*time.Minute, func() { r.driver.alter("unpublish", "h-a", "id-n1") })
		r.run(t, func(t *testing.T) {
			for r.va("va") != nil {
				r.settle(time.Second)
			}
			r.api.Add(va("va", "a", "n1")) // the pod again, on the same node
			r.settle(10 * time.Second)
			r.restart() // a rollout
			r.untilAttached("va")
			r.settle(time.Hour)
			wantPublished(t, r, "h-a", "id-n1", true)
		})
	})
}

// A VolumeAttachment that is given a volume which another one has there already says so
// only with the doubt that its own publish may be under way: the other one may be gone
// before the leader after this.
func TestLatePublishOfATwin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		twin := rwoWithHandle("b", "h-a")
		r := newRig(newFakeDriver("h-a"), rwo("a"), twin, node("n1"), node("n2"),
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
			r.settle(10 * time.Minute)
			wantAttached(t, r, "va3", true)
		})
	})
}

// A publish gets no answer, the VolumeAttachment is deleted, and then the publish takes
// effect. The volume is detached all the same, and the other node gets it only after that.
func TestFoundA5_LatePublishIsDetached(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.driver.lateBy("publish", 10*time.Second)
		r.api.Add(va("va1", "a", "n1"))
		r.settle(DefaultTimeout) // it has just got no answer
		r.deleteVA("va1")
		r.driver.set(healthy)
		r.api.Add(va("va2", "a", "n2"))
		r.settle(time.Minute)
		wantGone(t, r, "va1")
		wantAttached(t, r, "va2", true)
		wantPublished(t, r, "h-a", "id-n1", false)
		if events := strings.Join(r.told(), "\n"); !strings.Contains(events, ReasonWaitingForCalls) {
			t.Errorf("no event says what is waited for:\n%s", events)
		}
	})
}

// A driver works on long after the deadline, and does not list its volumes: the volume is
// detached again after a while, though no VolumeAttachment speaks of it any more.
func TestFoundA5_VeryLatePublishIsDetached(t *testing.T) {
	for _, late := range []time.Duration{40 * time.Second, 4 * time.Minute, 15 * time.Minute} {
		r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"))
		r.test(t, func(t *testing.T) {
			r.driver.lateBy("publish", late)
			r.api.Add(va("va1", "a", "n1"))
			r.settle(DefaultTimeout)
			r.deleteVA("va1")
			r.driver.set(healthy)
			r.settle(35 * time.Second)
			wantGone(t, r, "va1")
			r.settle(late - 35*time.Second + time.Second)
			if !r.driver.has("h-a", "id-n1") {
				t.Fatalf("it did not take effect late:\n%s", r.driver.log())
			}
			r.settle(rechecks[len(rechecks)-1])
			wantPublished(t, r, "h-a", "id-n1", false)
			calls := r.driver.count("unpublish")
			r.settle(24 * time.Hour)
			if n := r.driver.count("unpublish"); n != calls || len(r.c.Volumes()) != 0 {
				t.Errorf("%d calls a day later, want %d; remembered: %+v", n, calls, r.c.Volumes())
			}
		})
	}
}

// Where the driver lists its publications, one that took effect late is found there and
// detached, without --detach-orphans, since it is our own.
func TestFoundA5_ListedLatePublishIsDetached(t *testing.T) {
	r := comparing(newFakeDriver("h-a"), nil, rwo("a"), rwo("b"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.driver.alter("publish", "h-b", "id-n1") // somebody else's
		r.driver.lateBy("publish", 6*time.Minute)
		r.api.Add(va("va1", "a", "n1"))
		r.settle(DefaultTimeout)
		r.deleteVA("va1")
		r.driver.set(healthy)
		r.settle(6*time.Minute + time.Second)
		if !r.driver.has("h-a", "id-n1") {
			t.Fatalf("it did not take effect late:\n%s", r.driver.log())
		}
		r.settle(3 * DefaultEvidenceInterval)
		if r.driver.has("h-a", "id-n1") || !r.driver.has("h-b", "id-n1") {
			t.Errorf("want h-a detached and h-b left alone:\n%s", r.driver.log())
		}
		if events := strings.Join(r.told(), "\n"); !strings.Contains(events, "took effect late") {
			t.Errorf("no event tells of it:\n%s", events)
		}
	})
}

// An unpublish gets no answer, the next one succeeds, and the pod comes back to the same
// node. The volume is not published before the first one can no longer take it away.
func TestFoundA5_LateUnpublishBeforeANewPublish(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		r.mustAttach(t, "va", "a", "n1")
		r.driver.lateBy("unpublish", 10*time.Second)
		r.deleteVA("va")
		r.settle(DefaultTimeout)
		r.driver.set(healthy)
		r.settle(2 * time.Second)
		wantGone(t, r, "va")
		r.api.Add(va("va", "a", "n1"))
		r.settle(time.Hour)
		wantAttached(t, r, "va", true)
		wantPublished(t, r, "h-a", "id-n1", true)
	})
}

// A fence is acknowledged only once no publish can undo it.
func TestFoundA5_FenceOutlastsALatePublish(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.driver.lateBy("publish", 10*time.Second)
		r.api.Add(va("va", "a", "n1"))
		r.settle(DefaultTimeout)
		r.driver.set(healthy)
		if err := r.c.Fence(t.Context(), r.record("va")); err != nil {
			t.Fatal(err)
		}
		r.settle(time.Hour)
		wantPublished(t, r, "h-a", "id-n1", false)
	})
}

// The leader dies or drains between the lost answer and the late effect.
func TestFoundA5_ChangeOfLeaderBeforeTheLateEffect(t *testing.T) {
	for _, attachedBefore := range []bool{false, true} {
		r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
		r.test(t, func(t *testing.T) {
			r.driver.lateBy("publish", 10*time.Second)
			r.api.Add(va("va1", "a", "n1"))
			r.settle(DefaultTimeout)
			r.driver.set(healthy)
			if attachedBefore { // the second try succeeds: only the annotation tells of the first
				r.settle(2 * time.Second)
				wantAttached(t, r, "va1", true)
			}
			r.deleteVA("va1")
			r.restart()
			r.api.Add(va("va2", "a", "n2"))
			r.settle(time.Minute)
			wantGone(t, r, "va1")
			wantAttached(t, r, "va2", true)
			wantPublished(t, r, "h-a", "id-n1", false)
		})
	}
}

// Once nothing can take effect late any more the annotation is taken back.
func TestFoundA5_NothingStaysWritten(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.driver.lateBy("publish", 10*time.Second)
		r.api.Add(va("va", "a", "n1"))
		r.settle(DefaultTimeout)
		r.driver.set(healthy)
		r.settle(2 * time.Second)
		if a := wantAttached(t, r, "va", true); !doubted(a) {
			t.Errorf("nothing tells the next leader of the late call: %v", a.Annotations)
		}
		r.settle(time.Minute)
		if a := wantAttached(t, r, "va", true); doubted(a) {
			t.Errorf("still written: %v", a.Annotations)
		}
	})
}

// What answers, whatever it answers, keeps nobody waiting.
func TestAnsweredPublishDelaysNoDetach(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
	r.test(t, func(t *testing.T) {
		full := &callError{8, volume.OutcomeUncertain, "the node is full"}
		r.driver.setFor("publish", "id-n1", behaviour{err: full})
		r.api.Add(va("va1", "a", "n1"))
		r.settle(time.Second / 2)
		r.deleteVA("va1")
		r.mustAttach(t, "va2", "a", "n2")
	})
}

// The driver is down just when a volume is to be detached once more after a publish that
// took effect late. It is detached when the driver is back.
func TestRecheckWhileTheDriverIsDown(t *testing.T) {
	r := newRig(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.driver.lateBy("publish", 15*time.Minute)
		r.api.Add(va("va1", "a", "n1"))
		r.settle(DefaultTimeout)
		r.deleteVA("va1")
		r.driver.set(healthy)
		r.settle(16 * time.Minute)
		wantGone(t, r, "va1")
		if !r.driver.has("h-a", "id-n1") {
			t.Fatalf("it did not take effect late:\n%s", r.driver.log())
		}
		r.driver.set(behaviour{err: &callError{codes.Unavailable, volume.OutcomeUncertain, "connection refused"}})
		r.settle(6 * time.Minute)
		r.driver.set(healthy)
		r.settle(10 * time.Minute)
		wantPublished(t, r, "h-a", "id-n1", false)
		calls := r.driver.count("unpublish")
		r.settle(24 * time.Hour)
		if n := r.driver.count("unpublish"); n != calls || len(r.c.Volumes()) != 0 {
			t.Errorf("%d calls a day later, want %d; remembered: %+v", n, calls, r.c.Volumes())
		}
	})
}
