package snapshotter_test

import (
	"context"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// leftBehind is in each event about a snapshot that the storage may have, and that no content names.
const leftBehind = "If the storage has it, delete it there"

func TestRequestIsRecordedBeforeTheCall(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.failRequests("PATCH", f.resource("contents"), errAPI)
		f.storage.set(habits{fault: hang})
		f.add("c")
		f.start()
		f.wait(2 * time.Second)
		f.equal("calls without a record", f.storage.count(""), 0)
		f.setIntercept(nil)
		f.wait(timeout)
		got := f.get("c").Metadata.Annotations
		f.equal("annotations", []string{got[f.beingCreated], got[annotationRequest]},
			[]string{"yes", `{"version":1,"name":"` + f.name("c") + `","parameters":{"tier":"cold"}}`})
	})
}

func TestContentDeletedDuringAnUncertainCallLeavesNoSnapshot(t *testing.T) {
	eachCase(t, map[string]func() habits{
		"timeout":     func() habits { return habits{fault: inTurn(hang, nil)} },
		"slow answer": func() habits { return habits{fault: slow} },
		"then throttled": func() habits {
			return habits{fault: inTurn(afterEffect(codes.Unavailable), always("create", codes.ResourceExhausted), nil)}
		},
	}, func(f fixture, driver func() habits) {
		f.storage.set(driver())
		f.add("c")
		f.start()
		f.release("c")
		f.wait(2 * timeout)
		f.wantGone()
		f.equal("deletions, and warnings of a leak", []int{f.storage.count("delete"), len(f.eventsWith(leftBehind))}, []int{1, 0})
	})
}

func TestReplyWithoutASnapshotIsUncertain(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{edit: func(_ string, g *csi.VolumeGroupSnapshot) { g.GroupSnapshotId, g.Snapshots = "", nil }})
		f.add("c")
		f.start()
		f.wait(time.Minute)
		f.wantEvent("SnapshotCreationFailed", "no snapshot ID")
		f.storage.set(habits{})
		f.release("c")
		f.wait(moment)
		f.wantGone()
	})
}

func TestUncertainCallIsRepeatedAsRecorded(t *testing.T) {
	eachCase(t, map[string]func(fixture){
		"class deleted": fixture.deleteClass,
		"class replaced": func(f fixture) {
			f.deleteClass()
			f.addClass("class", object{"tier": "hot"})
		},
		"other flags": func(f fixture) {
			f.cfg.SnapshotName, f.cfg.GroupSnapshotName, f.cfg.ExtraCreateMetadata = prefixed("new"), prefixed("new"), true
		},
	}, func(f fixture, change func(fixture)) {
		f.storage.set(habits{fault: inTurn(hang, nil)})
		f.add("c")
		f.start()
		f.crash()
		change(f)
		f.start()
		f.wantReady()
		f.wantStored(f.id("c"))
	})
}

func TestUncertainSnapshotIsNotDeletedWithoutItsClass(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{fault: inTurn(hang, nil)})
		f.add("c")
		f.start()
		f.deleteClass()
		f.release("c")
		f.wait(time.Hour)
		f.wantKept()
		f.addClass("class", nil)
		f.wait(moment)
		f.wantGone()
	})
}

func TestUncertainCallOfExternalSnapshotterNeedsItsClassAndSecret(t *testing.T) {
	type row struct{ lose, restore func(fixture) }
	eachCase(t, map[string]row{
		"class":  {fixture.deleteClass, func(f fixture) { f.addClass("class", object{"tier": "cold"}) }},
		"secret": {func(f fixture) { f.deleteSecret() }, func(f fixture) { f.addSecret("secret") }},
	}, func(f fixture, r row) {
		f.store("c")
		f.add("c", annotation(f.beingCreated, "yes"))
		r.lose(f)
		f.start()
		f.wait(time.Minute)
		f.wantEvent("SnapshotCreationFailed", "does not exist: create it")
		f.equal("calls, and the request stays", []any{f.storage.count(""), f.get("c").requested}, []any{0, true})
		r.restore(f)
		f.wait(retryMax)
		f.wantReady()
	})
}

func TestUnreadableRequestIsNotGuessed(t *testing.T) {
	eachCase(t, map[string]string{
		"damaged": `{"version":1,"name":"x","parameters":[]}`,
		"newer":   `{"version":2,"name":"x"}`,
		"no name": `{"version":1}`,
	}, func(f fixture, recorded string) {
		f.store("c")
		f.add("c", annotation(f.beingCreated, "yes"), annotation(annotationRequest, recorded))
		f.release("c")
		f.start()
		f.wait(time.Hour)
		f.wantEvent("SnapshotCreationFailed", annotationRequest, "remove it")
		f.equal("calls, and the annotation", []any{f.storage.count(""), f.get("c").Metadata.Annotations[annotationRequest]}, []any{0, recorded})
		f.patch("c", annotation(annotationRequest, nil))
		f.wait(2 * retryMax)
		f.wantGone()
	})
}

func TestReplyIsKeptUntilTheStatusHasIt(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{forgetful: true, fault: slow})
		f.add("c")
		f.start()
		f.failRequests("PATCH", f.resource("contents"), errAPI)
		f.wait(time.Minute)
		f.setIntercept(nil)
		f.wait(retryMax)
		f.wantReady()
		f.wantStored(f.id("c"))
	})
}

func TestCrashAtAnyWriteLeavesNoSnapshot(t *testing.T) {
	eachCase(t, map[string]int{"request": 1, "status": 2, "removal of the request": 3}, func(f fixture, write int) {
		f.setIntercept(func(r fakeapi.Request, serve func() error) error {
			if r.Method == "PATCH" && f.writeCount() > write {
				return errAPI
			}
			return serve()
		})
		f.add("c")
		f.start()
		f.crash()
		f.setIntercept(nil)
		f.release("c")
		f.start()
		f.wait(timeout)
		f.wantGone()
	})
}

func TestContentGoesAtOnceAfterAnAnsweredError(t *testing.T) {
	eachCase(t, map[string]codes.Code{"internal": codes.Internal, "unknown": codes.Unknown, "volume gone": codes.NotFound}, func(f fixture, code codes.Code) {
		f.storage.set(habits{fault: inTurn(hang, always("create", code))})
		f.add("c")
		f.start()
		f.wait(time.Minute)
		f.crash()
		f.release("c")
		f.start()
		f.wantGone(f.id("c"))
		f.wantEvent("SnapshotCreationFailed", f.name("c"), leftBehind)
	})
}

func TestUncertainCallIsNotGivenUp(t *testing.T) {
	eachCase(t, map[string]codes.Code{
		"while the driver is away": codes.Unavailable, "while the driver is at work": codes.Aborted, "while calls time out": codes.DeadlineExceeded,
	}, func(f fixture, code codes.Code) {
		f.storage.set(habits{fault: afterEffect(code)})
		f.add("c")
		f.start()
		f.release("c")
		f.wait(time.Hour)
		f.equal("the request stays, and warnings of a leak", []any{f.get("c").requested, len(f.eventsWith(leftBehind))}, []any{true, 0})
	})
}

func TestContentThatGoesWhileUncertainNamesItsSnapshot(t *testing.T) {
	eachCase(t, map[string]object{"under Retain": retain, "without its finalizer": finalizers()}, func(f fixture, change object) {
		f.storage.set(habits{fault: afterEffect(codes.Unavailable)})
		f.add("c")
		f.start()
		f.patch("c", change)
		f.patch("c", annotation(f.beingDeleted, "yes"))
		f.wait(time.Hour)
		f.delete("c")
		f.wait(moment)
		f.wantGone(f.id("c"))
		f.wantEvent("SnapshotCreationFailed", f.name("c"), leftBehind)
	})
}

func TestSnapshotIsDeletedOrNamedIfSnapshotControllerOverwritesTheRequest(t *testing.T) {
	type row struct {
		firstCall fault
		left      int
	}
	eachCase(t, map[string]row{"slow answer": {slow, 0}, "timeout": {hang, 1}}, func(f fixture, r row) {
		f.storage.set(habits{fault: inTurn(r.firstCall, nil)})
		f.add("c")
		cached := f.get("c").Metadata.Annotations
		f.start()
		f.releaseFrom("c", cached)
		f.wait(2 * timeout)
		f.equal("the content, snapshots and warnings of a leak", []any{f.get("c").exists, len(f.storage.ids()), len(f.eventsWith(leftBehind))}, []any{false, r.left, r.left})
	})
}

func TestRequestThatSnapshotControllerPutsBackIsNotRepeated(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{fault: slow, forgetful: true})
		f.add("c")
		f.start()
		cached := f.get("c").Metadata.Annotations
		f.wait(time.Minute)
		f.releaseFrom("c", cached)
		f.wait(2 * time.Second)
		f.wantGone()
		f.equal("warnings of a leak", len(f.eventsWith(leftBehind)), 0)
	})
}

func TestDeletionWaitsForTheFormerLeadersCall(t *testing.T) {
	eachKind(t, func(f fixture) {
		late := func(ctx context.Context, c call, _ func() error) error {
			time.AfterFunc(timeout-time.Second, func() { _, _ = f.storage.take(c) })
			return hang(ctx, c, func() error { return nil })
		}
		f.storage.set(habits{fault: inTurn(late, nil)})
		f.add("c")
		f.start()
		f.start()
		f.wantReady()
		f.release("c")
		f.wait(timeout)
		f.wantGone()
	})
}

func TestStaleContentCreatesNoSnapshot(t *testing.T) {
	eachCase(t, map[string]func(fixture) object{
		"new":       func(fixture) object { return object{} },
		"uncertain": func(f fixture) object { return annotation(f.beingCreated, "yes") },
		"polled":    func(f fixture) object { return object{"status": object{f.handleField: f.id("c")}} },
	}, func(f fixture, cached func(fixture) object) {
		f.lag, f.cfg.Capabilities = lag, can(false, false)
		f.add("c", cached(f))
		f.wait(2 * lag)
		// The former leader has deleted the snapshot, and another controller still holds the content.
		f.patch("c", finalizers("example.com/other"))
		f.release("c")
		f.start()
		f.wait(2 * lag)
		f.equal("calls", f.storage.count(""), 0)
	})
}

func TestLaggingWatchRepeatsNothing(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.lag = lag
		f.storage.set(habits{forgetful: true})
		f.start()
		f.add("c")
		f.wait(lag + 10*time.Second)
		f.wantReady()
		f.release("c")
		f.wait(time.Hour)
		f.wantGone()
		f.equal("creations, deletions and writes", []int{f.storage.count("create"), f.storage.count("delete"), f.writeCount()}, []int{1, 1, 4})
	})
}

// Each row is the content "c" after one of csi-snapshotter's steps.
func TestTakesOverFromExternalSnapshotter(t *testing.T) {
	type row struct {
		// status is "error", "unready", "ready", "cleared" or empty.
		status         string
		marked, stored bool
	}
	leave := func(f fixture, r row) {
		changes := []object{map[string]object{
			"": {}, "cleared": {"status": object{}}, "unready": f.recorded("c", false), "ready": f.recorded("c", true),
			"error": {"status": object{"readyToUse": false, "error": object{"message": "Failed to create snapshot"}}},
		}[r.status]}
		if r.marked {
			changes = append(changes, annotation(f.beingCreated, "yes"))
		}
		if r.stored {
			f.store("c")
		}
		f.add("c", changes...)
	}
	eachCase(t, map[string]row{
		"marked": {"", true, false}, "called": {"", true, true}, "timed out": {"error", true, true}, "refused": {"error", false, false},
		"recorded": {"ready", true, true}, "unmarked": {"ready", false, true}, "between polls": {"unready", false, true},
		"in a poll": {"unready", true, true}, "deleted": {"cleared", false, false},
	}, func(f fixture, r row) {
		if r.status != "cleared" {
			leave(f, r)
			f.start()
			f.wantReady()
			f.wantStored(f.id("c"))
			f.release("c")
			f.wait(timeout)
			f.wantGone()
			f.crash()
		}
		leave(f, r)
		f.release("c")
		f.start()
		f.wait(timeout)
		f.wantGone()
		f.equal("has events", len(f.eventsWith()) > 0, r.status == "error" && !r.marked)
	})
}
