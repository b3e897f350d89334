package snapshotter_test

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// origins are the contents "c" of a snapshot that exists.
var origins = map[string]func(f fixture, changes ...object){
	"dynamic": func(f fixture, changes ...object) { f.addReady("c", changes...) },
	"pre-provisioned": func(f fixture, changes ...object) {
		f.addReady("c", append(changes, f.imported("c"))...)
	},
}

var errForbidden = apierrors.NewForbidden(schema.GroupResource{}, "", errors.New("no role"))

func TestDeletesSnapshotOfAReleasedContent(t *testing.T) {
	eachCase(t, origins, func(f fixture, add func(fixture, ...object)) {
		add(f)
		f.addOwner("c", "uid-c")
		f.deleteClass()
		f.release("c")
		f.start()
		f.wantGone()
		sent := f.storage.last("delete")
		f.equal("the call", []any{sent.id, sent.members, sent.secrets}, []any{f.id("c"), f.members("c"), object{"secret": password}})
		f.equal("calls, writes and events", []int{f.storage.count(""), f.writeCount(), len(f.eventsWith())}, []int{1, 1, 0})
		f.equal("deletions in the log", f.deletionsLogged.Load(), 1)
	})
}

func TestRetainedSnapshotStays(t *testing.T) {
	eachCase(t, origins, func(f fixture, add func(fixture, ...object)) {
		add(f, retain)
		f.release("c")
		f.start()
		f.wantGone(f.id("c"))
	})
}

func TestUnknownPolicyRetains(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.addReady("c", spec("deletionPolicy", "Archive"))
		f.release("c")
		f.start()
		f.wantGone(f.id("c"))
	})
}

func TestSnapshotStaysUntilItsContentIsDeleted(t *testing.T) {
	eachCase(t, origins, func(f fixture, add func(fixture, ...object)) {
		add(f, annotation(f.beingDeleted, "yes"))
		f.start()
		f.wait(time.Hour)
		f.wantKept()
	})
}

func TestAnotherDriversSnapshotStays(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.addReady("c", spec("driver", "other.example.com"))
		f.deleteClass() // which names our driver, and would keep the snapshot too
		f.release("c")
		f.start()
		f.wantKept()
	})
}

func TestPolicyChangedAtTheLastMoment(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.lag = lag
		f.addReady("c")
		f.start()
		f.release("c")
		f.wait(lag - time.Second)
		f.patch("c", retain)
		f.wait(2 * lag)
		f.wantGone(f.id("c"))
	})
}

func TestPolicyChangedToDeleteAtTheLastMoment(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.lag = lag
		f.addReady("c", retain)
		f.start()
		f.release("c")
		f.wait(lag - time.Second)
		f.patch("c", spec("deletionPolicy", "Delete"))
		f.wait(2 * lag)
		f.wantGone()
	})
}

func TestContentRestoredUnderItsNameKeepsItsSnapshot(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.lag = lag
		f.addReady("c")
		f.start()
		f.release("c")
		f.wait(lag - time.Second)
		f.patch("c", finalizers())
		f.add("c", f.imported("c"))
		f.wait(time.Hour)
		f.wantKept()
	})
}

func TestSnapshotStaysWhileItsContentCannotBeRead(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.failRequests("GET", f.resource("contents"), errAPI)
		f.addReady("c")
		f.release("c")
		f.start()
		f.wait(time.Hour)
		f.wantKept()
	})
}

// Velero deletes the snapshot of an expired backup so.
func TestUnboundContentThatIsDeletedAtOnceTakesItsSnapshot(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{fault: slow})
		f.store("c")
		f.start()
		f.add("c", f.imported("c"), f.unbound())
		f.wait(moment)
		f.delete("c")
		f.wait(3 * time.Second)
		f.wantGone()
	})
}

func TestSnapshotStaysWhileItsOwnerExists(t *testing.T) {
	eachCase(t, map[string]string{"the same": "uid-c", "restored from a backup": "uid-restored"}, func(f fixture, uid string) {
		f.storage.set(habits{readyAfter: time.Minute})
		f.addOwner("c", uid)
		f.add("c")
		f.start()
		f.delete("c")
		f.wait(time.Hour)
		f.wantKept()
		f.wantReady()
		f.wantEvent("SnapshotDeleteError", "its "+f.owner+" has not released it")
		f.patch("c", annotation(f.beingDeleted, "yes"))
		f.wait(moment)
		f.wantGone()
	})
}

func TestMissingOwnerIsNoRelease(t *testing.T) {
	fromDump := func(reported func() *timestamppb.Timestamp) func(fixture) {
		return func(f fixture) {
			f.store("c")
			f.wait(time.Hour)
			f.storage.set(habits{edit: func(_ string, g *csi.VolumeGroupSnapshot) {
				g.CreationTime, g.Snapshots[0].CreationTime = reported(), reported()
			}})
			f.add("c")
		}
	}
	eachCase(t, map[string]func(fixture){
		"gone with its CRD": func(f fixture) { f.add("c") },
		"in another cluster, and the driver reports the time of the call": fromDump(timestamppb.Now),
		"in another cluster, and the driver reports no time":              fromDump(func() *timestamppb.Timestamp { return nil }),
		"pre-provisioned": func(f fixture) { f.addReady("c", f.imported("c")) },
	}, func(f fixture, add func(fixture)) {
		add(f)
		f.start()
		f.wantReady()
		f.delete("c")
		f.wait(time.Hour)
		f.wantKept()
		f.wantEvent("SnapshotDeleteError", f.id("c"), f.beingDeleted+"=yes")
		f.patch("c", retain)
		f.wait(moment)
		f.wantGone(f.id("c"))
	})
}

func TestRetainedContentStaysWhileItsOwnerMayExist(t *testing.T) {
	eachCase(t, map[string]func(fixture){
		"exists":     func(f fixture) { f.addOwner("c", "uid-restored") },
		"unreadable": func(f fixture) { f.failRequests("GET", f.resource("s"), errForbidden) },
	}, func(f fixture, owner func(fixture)) {
		owner(f)
		f.addReady("c", retain)
		f.delete("c")
		f.start()
		f.wait(time.Hour)
		f.wantKept()
		f.wantEvent("SnapshotDeleteError", "s "+f.owner)
	})
}

func TestUnconfirmedImportLeavesItsSnapshot(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.store("c")
		f.add("c", f.imported("c"), spec(f.classField, "missing"))
		f.start()
		f.release("c")
		f.wait(moment)
		f.wantGone(f.id("c"))
		f.wantEvent("SnapshotDeleteError", f.id("c"), "import it again")
	})
}

func TestSnapshotStaysUnderAnotherDriversClass(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.addClass("foreign", nil, object{"driver": "other.example.com"})
		f.addReady("c", spec(f.classField, "foreign"))
		f.release("c")
		f.start()
		f.wantKept()
		f.wantEvent("SnapshotContentCheckandUpdateFailed", "is for driver other.example.com")
		f.patch("c", spec(f.classField, "class"))
		f.wait(moment)
		f.wantGone()
	})
}

// A restore by Velero leaves a content with Retain. The backup expires through a temporary one.
func TestDeletionGoesOnOnceTheOtherContentHasGone(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.addReady("c", f.imported("c"))
		f.add("leftover", f.imported("c"), retain)
		f.start()
		f.release("c")
		f.wait(time.Hour)
		f.wantKept()
		f.delete("leftover")
		f.wait(moment)
		f.wantGone()
	})
}

func TestSnapshotOfTwoContents(t *testing.T) {
	type row struct {
		// other changes the second content, which another controller holds.
		other func(f fixture)
		stays bool
	}
	eachCase(t, map[string]row{
		"stays for the other":              {func(fixture) {}, true},
		"stays for the owner of the other": {func(f fixture) { f.delete("other") }, true},
		"stays if the other is retained": {func(f fixture) {
			f.patch("other", retain)
			f.release("other")
		}, true},
		"goes with both":                   {func(f fixture) { f.release("other") }, false},
		"goes despite another driver's ID": {func(f fixture) { f.patch("other", spec("driver", "other.example.com")) }, false},
	}, func(f fixture, r row) {
		f.addReady("c")
		f.add("other", f.imported("c"), finalizers("example.com/other"))
		r.other(f)
		f.release("c")
		f.start()
		if !r.stays {
			f.wantGone()
			return
		}
		f.wantKept()
		f.wantEvent("SnapshotDeleteError", f.id("c"), "content other")
		f.patch("c", retain)
		f.wait(moment)
		f.wantGone(f.id("c"))
	})
}

func TestLastOfTwoContentsTakesTheSnapshot(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.addReady("other")
		f.add("c", f.imported("other"))
		f.start()
		f.release("other")
		f.wait(moment)
		f.wantStored(f.id("other"))
		f.release("c")
		f.wait(moment)
		f.wantGone()
	})
}

func TestSnapshotStaysWhileAVolumeIsRestoredFromIt(t *testing.T) {
	eachKind(t, func(f fixture) {
		var done atomic.Bool
		source := slices.Max(append(f.members("c"), f.id("c")))
		f.cfg.Restores = func(id string) bool { return id == source && !done.Load() }
		f.addReady("c")
		f.release("c")
		f.start()
		f.equal("events at once", len(f.eventsWith()), 0)
		f.wait(10 * time.Minute)
		f.wantKept()
		f.wantEvent("SnapshotDeleteError", "a volume is being created from it")
		f.equal("events", len(f.eventsWith()), 1)
		done.Store(true)
		f.wait(10 * time.Second)
		f.wantGone()
	})
}

func TestFailedDeletionKeepsTheContent(t *testing.T) {
	eachCase(t, map[string]codes.Code{"in use": codes.FailedPrecondition, "not found": codes.NotFound, "invalid": codes.InvalidArgument, "timeout": codes.DeadlineExceeded}, func(f fixture, code codes.Code) {
		f.storage.set(habits{fault: always("delete", code)})
		f.addReady("c")
		f.release("c")
		f.start()
		f.wait(2 * time.Minute)
		f.wantKept()
		f.wantEvent("SnapshotDeleteError", f.id("c"), "the array says "+code.String())
		f.between("calls", f.storage.count("delete"), 6, 9)
		f.storage.set(habits{})
		f.wait(retryMax)
		f.wantGone()
	})
}

func TestDeletionWaitsForItsSecret(t *testing.T) {
	eachCase(t, map[string]func(fixture){
		"deleted":    func(f fixture) { f.deleteSecret() },
		"forbidden":  func(f fixture) { f.failRequests("GET", "secrets", errForbidden) },
		"unreadable": func(f fixture) { f.failRequests("GET", "secrets", errAPI) },
	}, func(f fixture, lose func(fixture)) {
		lose(f)
		f.addReady("c")
		f.release("c")
		f.start()
		f.wait(time.Minute)
		f.wantKept()
		f.wantEvent("SnapshotDeleteError", "ns/secret")
	})
}

func TestRemovalOfTheFinalizerIsRetried(t *testing.T) {
	eachCase(t, map[string]error{"failure": errAPI, "conflict": apierrors.NewConflict(schema.GroupResource{}, "c", errAPI)}, func(f fixture, err error) {
		f.lag = lag
		f.failRequests("PATCH", f.resource("contents"), err)
		f.addReady("c")
		f.release("c")
		f.start()
		f.wait(lag + time.Second)
		f.setIntercept(nil)
		f.wait(5 * time.Second)
		f.wantGone()
	})
}

func TestContentThatOutlivesItsSnapshotIsNotReady(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.cfg.Capabilities = can(false, false)
		f.addOwner("c", "uid-c")
		f.addReady("c", finalizers("example.com/other", f.finalizer))
		f.release("c")
		f.start()
		f.start()
		f.wait(time.Hour)
		c := f.get("c")
		f.equal("finalizers, readiness and calls", []any{c.Metadata.Finalizers, c.Status.ReadyToUse, f.storage.count("")}, []any{[]string{"example.com/other"}, false, 1})
		f.wantStored()
	})
}
