package snapshotter_test

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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
				f.equal("ready", []bool{f.get("c").Status.ReadyToUse, g.get("g").Status.ReadyToUse}, []bool{true, true})
				f.release("c")
				f.wait(moment)
				f.wantGone(g.id("g"))
				g.release("g")
				f.wait(moment)
				f.wantStored()
				f.equal("deletions and events", []int{f.storage.count("delete"), len(f.eventsWith())}, []int{1, 0})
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
	run(t, singles, func(f fixture) {
		fixture{f.world, groups}.store("g")
		f.add("c", spec("source", object{"volumeHandle": nil, "snapshotHandle": groups.members("g")[0]}))
		f.start()
		f.release("c")
		f.wait(moment)
		f.wantGone(groups.id("g"))
		f.wantEvent("SnapshotDeleteError", groups.members("g")[0], "Delete the group instead")
	})
}

// Velero dissolves a group, and deletes each snapshot through a copy of its content.
func TestCopiedGroupAnnotationIsNoMembership(t *testing.T) {
	for _, lists := range []bool{true, false} {
		run(t, singles, func(f fixture) {
			f.cfg.Capabilities = can(false, lists)
			f.store("c")
			f.add("c", f.imported("c"), annotation("groupsnapshot.storage.k8s.io/volumeGroupSnapshotHandle", "dissolved"))
			f.start()
			f.release("c")
			f.wait(moment)
			f.wantGone()
		})
	}
}

func TestGroupStaysForAContentThatNeedsAMember(t *testing.T) {
	id := groups.members("c")[1]
	own := object{"status": object{"snapshotHandle": id, "volumeGroupSnapshotHandle": groups.id("c"), "readyToUse": true}}
	imported := spec("source", object{"volumeHandle": nil, "snapshotHandle": id})
	for name, r := range map[string]struct {
		changes                            []object
		importedGroup, ownerDeleted, stays bool
	}{
		"its own":           {changes: []object{own}},
		"its own, retained": {changes: []object{own, retain}, stays: true},
		"imported":          {changes: []object{imported}, stays: true},
		"imported, its owner deleted with the group": {changes: []object{imported}, ownerDeleted: true, stays: true},
		"of an imported group, its own":              {changes: []object{imported}, importedGroup: true, ownerDeleted: true},
		"of an imported group, in use":               {changes: []object{imported}, importedGroup: true, stays: true},
		"of an imported group, unbound":              {changes: []object{imported, singles.unbound()}, importedGroup: true, ownerDeleted: true, stays: true},
		"another driver's":                           {changes: []object{imported, spec("driver", "other.example.com")}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, groups, func(f fixture) {
				s := fixture{f.world, singles}
				f.addReady("c")
				if r.importedGroup {
					f.patch("c", f.imported("c"))
				}
				s.create(s.client("s").Namespace("ns"), "", "owner-member", finalizers("example.com/other"))
				owner, err := s.client("s").Namespace("ns").Get(f.t.Context(), "owner-member", metav1.GetOptions{})
				f.ok(err)
				s.add("member", append([]object{spec(s.ownerField, object{"uid": owner.GetUID()})}, r.changes...)...)
				s.add("unrelated", s.imported("unrelated"), retain)
				if r.ownerDeleted {
					s.deleteOwner("member")
				}
				f.release("c")
				f.start()
				if r.stays {
					f.wait(time.Hour)
					f.wantKept()
					f.wantEvent("SnapshotDeleteError", f.id("c"), "content member")
					s.release("member")
					f.wait(retryMax)
				}
				f.wantGone()
			})
		})
	}
}

func TestGroupWithUnknownMembersIsNotDeleted(t *testing.T) {
	run(t, groups, func(f fixture) {
		f.addReady("c", object{"status": object{"volumeSnapshotInfoList": nil}})
		f.release("c")
		f.start()
		f.wantEvent("SnapshotDeleteError", "has not named the group's members")
		f.equal("calls", f.storage.count(""), 0)
	})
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
