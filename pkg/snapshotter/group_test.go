package snapshotter_test

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
)

// memberSteps are snapshot-controller's writes for the content "c" of the first member of the group "g".
func memberSteps(f fixture) []func() {
	return []func(){
		func() {
			f.add("c", annotation("groupsnapshot.storage.k8s.io/volumeGroupSnapshotHandle", groups.id("g")), spec(f.classField, nil), f.unbound(), finalizers())
		},
		func() { f.addOwner("c", "uid-c") },
		func() { f.patch("c", spec(f.ownerField, object{"uid": "uid-c"})) },
		func() { f.patch("c", finalizers(f.finalizer)) },
		func() {
			f.patch("c", object{"status": object{"snapshotHandle": groups.members("g")[0], "volumeGroupSnapshotHandle": groups.id("g"), "readyToUse": false}})
		},
	}
}

func TestMemberIsCreatedAndDeletedOnlyWithItsGroup(t *testing.T) {
	for name, reports := range map[string]bool{"driver reports": true, "driver cannot report": false} {
		t.Run(name, func(t *testing.T) {
			run(t, singles, func(f fixture) {
				g := fixture{f.world, groups}
				f.cfg.Capabilities = can(reports, reports)
				f.storage.set(habits{readyAfter: time.Minute})
				g.addClass("class", nil)
				g.add("g")
				f.start()
				for _, step := range memberSteps(f) {
					f.equal("the member's error", f.get("c").Status.Error.Message, "")
					step()
					f.wait(5 * time.Second)
				}
				f.equal("ready before the group", f.get("c").Status.ReadyToUse, !reports)
				f.wait(time.Minute)
				f.equal("ready", []any{f.get("c").Status.ReadyToUse, g.get("g").Status.VolumeSnapshotInfoList[0]["readyToUse"]}, []any{true, true})
				f.release("c")
				f.wait(moment)
				f.wantGone(g.id("g"))
				g.release("g")
				f.wait(moment)
				f.wantStored()
				f.equal("creations, deletions and events", []int{f.storage.count("create"), f.storage.count("delete"), len(f.eventsWith())}, []int{1, 1, 0})
			})
		})
	}
}

func TestMemberGoesAfterAnyStepOfSnapshotController(t *testing.T) {
	for n, name := range []string{"created", "owner created", "bound", "protected", "status written"} {
		t.Run(name, func(t *testing.T) {
			run(t, singles, func(f fixture) {
				fixture{f.world, groups}.store("g")
				f.start()
				for _, step := range memberSteps(f)[:n+1] {
					step()
				}
				f.release("c")
				f.wait(moment)
				f.wantGone(groups.id("g"))
				f.equal("creations and deletions", f.storage.count("create")+f.storage.count("delete"), 0)
			})
		})
	}
}

func TestImportedMemberIsLeftWithAnEvent(t *testing.T) {
	for name, deletions := range map[string]int{"known from its status": 0, "known from the driver's refusal": 1} {
		t.Run(name, func(t *testing.T) {
			run(t, singles, func(f fixture) {
				fixture{f.world, groups}.store("g")
				f.add("c", spec("source", object{"volumeHandle": nil, "snapshotHandle": groups.members("g")[0]}))
				if deletions == 0 {
					f.start()
					f.crash()
				}
				f.release("c")
				f.start()
				f.wantGone(groups.id("g"))
				f.wantEvent("SnapshotDeleteError", groups.members("g")[0], "Delete the group instead")
				f.equal("deletions", f.storage.count("delete"), deletions)
			})
		})
	}
}

func TestGroupStaysForARetainedMember(t *testing.T) {
	type row struct {
		changes []object
		stays   bool
	}
	for name, r := range map[string]row{
		"retained":         {[]object{retain}, true},
		"not retained":     {nil, false},
		"another driver's": {[]object{retain, spec("driver", "other.example.com")}, false},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, groups, func(f fixture) {
				f.addReady("c")
				f.start()
				member := spec("source", object{"volumeHandle": nil, "snapshotHandle": f.members("c")[1]})
				fixture{f.world, singles}.add("member", append(r.changes, member)...)
				fixture{f.world, singles}.add("unrelated", singles.imported("unrelated"), retain)
				f.release("c")
				f.wait(moment)
				if !r.stays {
					f.wantGone()
					return
				}
				f.wantGone(f.id("c"))
				f.wantEvent("SnapshotDeleteError", f.id("c"), "content member")
			})
		})
	}
}

func TestGroupStaysWhileItsMembersCannotBeRead(t *testing.T) {
	run(t, groups, func(f fixture) {
		f.addReady("c")
		f.start()
		f.failRequests("LIST", singles.resource("contents"), errAPI)
		f.release("c")
		f.wait(time.Minute)
		f.wantKept()
		f.wantEvent("SnapshotDeleteError", errAPI.Error())
	})
}

func TestMembersThatTheDriverNamesLaterAreRecorded(t *testing.T) {
	run(t, groups, func(f fixture) {
		f.storage.set(habits{readyAfter: time.Hour, edit: func(_ string, g *csi.VolumeGroupSnapshot) { g.Snapshots = nil }})
		f.add("c")
		f.start()
		f.wait(5 * time.Second)
		f.equal("writes", f.writeCount(), 3)
		f.storage.set(habits{})
		f.wait(5 * time.Second)
		f.equal("members and writes", []int{len(f.get("c").Status.VolumeSnapshotInfoList), f.writeCount()}, []int{2, 4})
		f.release("c")
		f.wait(moment)
		f.wantGone()
	})
}

func TestPreProvisionedGroupIsNeverCreated(t *testing.T) {
	run(t, groups, func(f fixture) {
		f.storage.set(habits{fault: always("get", codes.Unimplemented)})
		f.add("c", f.imported("c"))
		f.start()
		f.wait(time.Minute)
		f.wantEvent("SnapshotContentCheckandUpdateFailed", "the array says Unimplemented")
		f.equal("creations", f.storage.count("create"), 0)
	})
}
