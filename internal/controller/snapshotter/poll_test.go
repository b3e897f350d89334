package snapshotter_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"
)

func TestReadinessIsPolledByCreateWithoutWrites(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{readyAfter: 20 * time.Minute})
		f.add("c")
		f.start()
		f.wait(10 * time.Second)
		f.between("calls in the first 10 s", f.storage.count("create"), 8, 11)
		f.wait(19 * time.Minute)
		f.equal("ready, and writes", []any{f.get("c").Status.ReadyToUse, f.writeCount()}, []any{false, 3})
		f.wait(80 * time.Second)
		f.wantReady()
		f.wantStored(f.id("c"))
		calls := f.storage.count("")
		f.between("calls", calls, 60, 90)
		f.wait(time.Hour)
		f.equal("calls once ready", f.storage.count(""), calls)
	})
}

func TestPollingGoesOnAfterAnError(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{readyAfter: time.Minute, fault: inTurn(nil, nil, always("create", codes.Internal), nil)})
		f.add("c")
		f.start()
		f.wait(30 * time.Second)
		f.wantEvent("SnapshotContentCheckandUpdateFailed", "the array says Internal")
		f.equal("the error while not ready", f.get("c").Status.Error.Message, "")
		f.wait(time.Minute)
		f.wantReady()
	})
}

func TestDeletionWaitsForAnUnansweredPoll(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{readyAfter: time.Hour, fault: inTurn(nil, always("create", codes.DeadlineExceeded))})
		f.add("c")
		f.start()
		f.wait(time.Minute)
		f.release("c")
		f.wait(time.Minute)
		f.wantKept()
		f.storage.set(habits{})
		f.wait(retryMax)
		f.wantGone()
	})
}

func TestImportOfAMissingSnapshotIsNotReady(t *testing.T) {
	eachCase(t, map[string]bool{"get": true, "list": false}, func(f fixture, get bool) {
		f.cfg.Capabilities = can(get, !get)
		f.add("c", f.imported("c"))
		f.start()
		f.wantEvent("SnapshotContentCheckandUpdateFailed", "Failed to check")
		f.equal("ready", f.get("c").Status.ReadyToUse, false)
	})
}

func TestSecondSnapshotFromAPollIsNamed(t *testing.T) {
	run(t, singles, func(f fixture) {
		f.cfg.Capabilities = can(false, false)
		f.storage.set(habits{readyAfter: time.Minute})
		f.add("c")
		f.start()
		f.storage.set(habits{forgetful: true})
		f.wait(time.Second)
		f.wantEvent("SnapshotContentCheckandUpdateFailed", f.id("c")+"-1 instead of")
		f.wantReady()
	})
}

func TestPollChangesOnlyTheReadiness(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.storage.set(habits{readyAfter: time.Minute, edit: func(_ string, g *csi.VolumeGroupSnapshot) {
			if !g.ReadyToUse || len(g.Snapshots) == 0 {
				return
			}
			g.GroupSnapshotId, g.CreationTime = "respelled", timestamppb.Now()
			if m := g.Snapshots[0]; f.grouped {
				m.SourceVolumeId = ""
			} else {
				m.SnapshotId, m.CreationTime, m.SizeBytes, m.GroupSnapshotId = "respelled", g.CreationTime, 2*size, "a group of the storage"
			}
		}})
		f.add("c")
		f.start()
		want := f.get("c").Status
		want.ReadyToUse = true
		f.wait(2 * time.Minute)
		f.equal("the status", f.get("c").Status, want)
		f.release("c")
		f.wait(moment)
		f.wantGone()
	})
}

func TestListOfAllSnapshotsIsSearched(t *testing.T) {
	run(t, singles, func(f fixture) {
		f.cfg.Capabilities = can(false, true)
		f.storage.set(habits{readyAfter: time.Minute, edit: func(method string, g *csi.VolumeGroupSnapshot) {
			if method == "list" {
				g.Snapshots = append([]*csi.Snapshot{{SnapshotId: "another", ReadyToUse: true}}, g.Snapshots...)
			}
		}})
		f.store("c")
		f.add("c", f.imported("c"))
		f.start()
		f.wait(50 * time.Second)
		f.equal("ready", f.get("c").Status.ReadyToUse, false)
		f.wait(20 * time.Second)
		f.wantReady()
	})
}

func TestPreProvisionedContentGetsItsStatus(t *testing.T) {
	eachCase(t, map[string]func(fixture) []object{
		"bound":             func(fixture) []object { return nil },
		"unbound":           func(f fixture) []object { return []object{f.unbound(), finalizers()} },
		"no class":          func(f fixture) []object { return []object{spec(f.classField, nil)} },
		"copied annotation": func(f fixture) []object { return []object{annotation(f.beingCreated, "yes")} },
		"secret of another cluster": func(f fixture) []object {
			return []object{annotation(f.prefix+"deletion-secret-name", "missing")}
		},
	}, func(f fixture, changes func(fixture) []object) {
		f.storage.set(habits{readyAfter: 5 * time.Second})
		f.store("c")
		f.add("c", append(changes(f), f.imported("c"))...)
		f.start()
		f.equal("handle and readiness", []any{f.get("c").handle, f.get("c").Status.ReadyToUse}, []any{f.id("c"), false})
		f.wait(10 * time.Second)
		f.wantReady()
		f.equal("creations, and members in the status", []int{f.storage.count("create"), len(f.get("c").Status.VolumeSnapshotInfoList)}, []int{0, 0})
	})
}

func TestPreProvisionedSnapshotIsReadyIfTheDriverCannotReport(t *testing.T) {
	run(t, singles, func(f fixture) {
		f.cfg.Capabilities = can(false, false)
		f.add("c", f.imported("c"))
		f.start()
		f.wantReady()
		f.equal("calls", f.storage.count(""), 0)
	})
}

func TestPollSecret(t *testing.T) {
	type row struct{ name, want, problem string }
	eachCase(t, map[string]row{
		"none":          {},
		"of the class":  {name: "${KINDcontent.name}-owner-c", want: "c-owner-c"},
		"missing":       {name: "missing", problem: "secret ns/missing"},
		"unknown token": {name: "${pvc.name}", problem: "${pvc.name}"},
	}, func(f fixture, r row) {
		parameters := object{}
		if r.name != "" {
			parameters = object{f.pollSecret + "-name": f.spell(r.name), f.pollSecret + "-namespace": "ns"}
		}
		f.addClass("other", parameters)
		f.addSecret("c-owner-c")
		f.store("c")
		f.add("c", f.imported("c"), spec(f.classField, "other"))
		f.start()
		if r.problem != "" {
			f.wantEvent("SnapshotContentCheckandUpdateFailed", r.problem)
			f.equal("calls", f.storage.count(""), 0)
			return
		}
		f.equal("secrets", strings.Join(slices.Collect(maps.Keys(f.storage.last("").secrets)), ","), r.want)
	})
}
