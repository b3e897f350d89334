package snapshotter_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

var errAPI = errors.New("the API server is away")

func TestCreatesSnapshotWithOneCallAndThreeWrites(t *testing.T) {
	beta := groups
	beta.api.Version = "v1beta2"
	for _, k := range []kind{singles, groups, beta} {
		t.Run(k.api.String(), func(t *testing.T) {
			run(t, k, func(f fixture) {
				changed := make(chan volume.Handle, 10)
				f.cfg.Changed = func(h volume.Handle) { changed <- h }
				f.addClass("other", object{"tier": "hot", "csi.storage.k8s.io/snapshotter-secret-name": "x", f.pollSecret + "-namespace": "y"})
				f.start()
				now := time.Now()
				f.add("c", spec(f.classField, "other"))
				f.wait(moment)
				f.wantReady()
				sent, st := f.storage.last("create"), f.get("c").Status
				f.equal("the call", []any{sent.name, sent.volumes, sent.parameters, sent.secrets}, []any{f.name("c"), f.volumes, object{"tier": "hot"}, object{"secret": password}})
				if f.grouped {
					f.equal("the time", st.CreationTime, now.UTC().Format(time.RFC3339))
					f.equal("the second member", st.VolumeSnapshotInfoList[1:], []object{{
						"volumeHandle": "v2", "snapshotHandle": f.members("c")[1], "readyToUse": true, "restoreSize": size, "creationTime": float64(now.UnixNano()),
					}})
				} else {
					f.equal("the time and size", []any{st.CreationTime, st.RestoreSize}, []any{float64(now.UnixNano()), size})
				}
				f.start()
				f.wait(time.Hour)
				f.equal("calls, writes and events", []int{f.storage.count(""), f.writeCount(), len(f.eventsWith())}, []int{1, 3, 0})
				f.equal("changed volumes", len(changed), len(f.volumes))
				f.release("c")
				f.wait(moment)
				f.wantGone()
				f.equal("changed volumes", len(changed), 2*len(f.volumes))
			})
		})
	}
}

func TestExtraCreateMetadata(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.cfg.ExtraCreateMetadata = true
		f.add("c")
		f.start()
		prefix := "csi.storage.k8s.io/" + strings.ToLower(f.owner)
		f.equal("parameters", f.storage.last("create").parameters,
			object{"tier": "cold", prefix + "/name": "owner-c", prefix + "/namespace": "ns", prefix + "content/name": "c"})
	})
}

func TestCreatesNothing(t *testing.T) {
	eachCase(t, map[string]func(fixture) object{
		"for another driver":   func(fixture) object { return spec("driver", "other.example.com") },
		"without a source":     func(fixture) object { return spec("source", nil) },
		"before the finalizer": func(fixture) object { return finalizers() },
	}, func(f fixture, change func(fixture) object) {
		f.add("c", change(f))
		f.start()
		f.wait(time.Hour)
		f.equal("calls and writes", []int{f.storage.count(""), f.writeCount()}, []int{0, 0})
	})
}

func TestUnusableInputIsReportedOnce(t *testing.T) {
	type row struct {
		change func(fixture) object
		want   string
	}
	class := func(name any) func(fixture) object { return func(f fixture) object { return spec(f.classField, name) } }
	eachCase(t, map[string]row{
		"no class":           {class(nil), "the content names no"},
		"missing class":      {class("missing"), "Class missing does not exist"},
		"reserved parameter": {class("reserved"), `"csi.storage.k8s.io/fstype"`},
		"no owner":           {func(f fixture) object { return f.unbound() }, "does not have the UID"},
		"missing secret":     {func(f fixture) object { return annotation(f.prefix+"deletion-secret-name", "missing") }, "secret ns/missing"},
	}, func(f fixture, r row) {
		f.addClass("reserved", object{"csi.storage.k8s.io/fstype": "xfs"})
		f.add("c", r.change(f))
		f.start()
		f.wait(time.Hour)
		f.wantEvent("SnapshotCreationFailed", r.want)
		f.equal("the status has the reason", strings.Contains(f.get("c").Status.Error.Message, r.want), true)
		f.equal("calls, writes and events", []int{f.storage.count(""), f.writeCount(), len(f.eventsWith())}, []int{0, 1, 1})
		f.release("c")
		f.wait(moment)
		f.wantGone()
	})
}

func TestNewClassEndsTheBackoff(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.add("c", spec(f.classField, "late"))
		f.start()
		f.wait(time.Hour)
		f.addClass("late", nil)
		f.wait(moment)
		f.wantReady()
	})
}

func TestCorrectedClassIsUsed(t *testing.T) {
	eachCase(t, map[string]codes.Code{"answered": codes.Internal, "full": codes.ResourceExhausted, "never answered": codes.DeadlineExceeded}, func(f fixture, code codes.Code) {
		f.storage.set(habits{fault: func(_ context.Context, c call, serve func() error) error {
			if c.parameters["tier"] == "cold" {
				return failure(code)
			}
			return serve()
		}})
		f.add("c")
		f.start()
		f.wait(time.Hour)
		f.deleteClass()
		f.addClass("class", object{"tier": "hot"})
		f.wait(3 * time.Second)
		f.wantReady()
		f.wantEvent("SnapshotCreationFailed", "may have left a snapshot named "+f.name("c"))
	})
}

func TestRefusalIsReportedAndRetried(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{fault: inTurn(always("create", codes.InvalidArgument), always("create", codes.PermissionDenied))})
		f.add("c")
		f.start()
		f.wait(2 * time.Minute)
		f.wantEvent("SnapshotCreationFailed", "the array says InvalidArgument")
		f.wantEvent("SnapshotContentCheckandUpdateFailed", "the array says PermissionDenied")
		f.equal("events, and the request stays", []any{len(f.eventsWith()), f.get("c").requested}, []any{2, false})
		f.storage.set(habits{})
		f.wait(retryMax)
		f.wantReady()
	})
}

func TestOwnWritesDoNotEndTheBackoff(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{fault: func(context.Context, call, func() error) error {
			time.Sleep(moment)
			return status.Error(codes.InvalidArgument, "refused at "+time.Now().String())
		}})
		f.add("c")
		f.start()
		f.wait(2 * time.Minute)
		f.between("calls", f.storage.count(""), 6, 9)
	})
}

func TestRetainedContentGetsItsSnapshotAfterItsOwnerIsDeleted(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{fault: always("create", codes.InvalidArgument)})
		f.add("c", retain)
		f.start()
		f.wait(time.Minute)
		f.storage.set(habits{})
		f.patch("c", annotation(f.beingDeleted, "yes"))
		f.wait(time.Hour)
		f.wantReady()
	})
}

func TestDeletionEndsTheBackoff(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{fault: always("create", codes.PermissionDenied)})
		f.add("c")
		f.start()
		f.wait(time.Hour)
		f.release("c")
		f.wait(5 * time.Second) // a call that the deletion overtakes is repeated, and costs one first retry
		f.wantGone()
		f.equal("deletions", f.storage.count("delete"), 0)
	})
}

func TestLongErrorIsTruncated(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{fault: func(context.Context, call, func() error) error {
			return status.Error(codes.InvalidArgument, strings.Repeat("x", 1<<16))
		}})
		f.add("c")
		f.start()
		f.wait(time.Minute)
		f.between("bytes in the status", len(f.get("c").Status.Error.Message), 1, 1024)
		f.equal("events", len(f.eventsWith()), 1)
	})
}

func TestReplyWithoutTimeAndSize(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{edit: func(_ string, g *csi.VolumeGroupSnapshot) {
			g.CreationTime = nil
			for _, m := range g.Snapshots {
				m.CreationTime, m.SizeBytes = nil, -1
			}
		}})
		now := time.Now()
		f.add("c")
		f.start()
		f.wait(moment)
		st := f.get("c").Status
		got := []any{st.CreationTime, st.RestoreSize}
		if f.grouped {
			f.equal("the group's time", st.CreationTime, now.UTC().Format(time.RFC3339))
			got = []any{st.VolumeSnapshotInfoList[0]["creationTime"], len(st.VolumeSnapshotInfoList[0]) - 4}
		}
		f.equal("time and size", got, []any{float64(now.UnixNano()), 0})
	})
}

// obstacle makes the last volume of a content unfit for a snapshot while the result is true.
func (f fixture) obstacle() *atomic.Bool {
	lost := &atomic.Bool{}
	f.cfg.Obstacle = func(h volume.Handle) error {
		if lost.Load() && string(h) == f.volumes[len(f.volumes)-1] {
			return errors.New("the volume is lost")
		}
		return nil
	}
	return lost
}

func TestNoNewSnapshotOfAnUnfitVolume(t *testing.T) {
	eachKind(t, func(f fixture) {
		lost := f.obstacle()
		lost.Store(true)
		f.add("c")
		f.start()
		f.wait(10 * time.Minute)
		f.wantEvent("SnapshotCreationFailed", "the volume is lost")
		f.equal("calls and writes", []int{f.storage.count(""), f.writeCount()}, []int{0, 0})
		lost.Store(false)
		f.wait(10 * time.Second)
		f.wantReady()
	})
}

// The call may have made the last good snapshot of the volume.
func TestUncertainCallIsRepeatedForAnUnfitVolume(t *testing.T) {
	eachKind(t, func(f fixture) {
		lost := f.obstacle()
		f.storage.set(habits{fault: inTurn(hang, nil)})
		f.add("c")
		f.start()
		lost.Store(true)
		f.wait(2 * timeout)
		f.wantReady()
	})
}

func (f fixture) begin(other order.Kind) (end func(), busy *order.Busy) {
	return f.cfg.Order.Begin(order.Call{Kind: other, Volumes: []volume.Handle{volume.Handle(f.volumes[len(f.volumes)-1])}, Wake: func() {}})
}

func TestSnapshotAndDetachExcludeEachOther(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.cfg.Order = order.New(nil)
		f.storage.set(habits{fault: slow})
		end, _ := f.begin(order.Unpublish)
		f.add("c")
		f.start()
		f.wait(time.Minute + 2*time.Second)
		f.equal("calls during the detach", f.storage.count(""), 0)
		end()
		f.wait(moment)
		_, busy := f.begin(order.Unpublish)
		f.equal("a detach waits for the call", busy != nil, true)
		f.wait(time.Second)
		f.wantReady()
		_, busy = f.begin(order.Unpublish)
		f.equal("a detach waits after the call", busy != nil, false)
	})
}

func TestFenceCancelsTheCall(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.cfg.Order = order.New(nil)
		f.storage.set(habits{fault: inTurn(hang, nil)})
		f.add("c")
		f.start()
		end, _ := f.begin(order.Fence)
		f.wait(moment)
		f.wantEvent("SnapshotCreationFailed", "a fence")
		f.equal("the error", f.get("c").Status.Error.Message, "")
		f.wait(time.Minute)
		f.equal("calls during the fence", f.storage.count(""), 1)
		end()
		f.wait(moment)
		f.wantReady()
	})
}
