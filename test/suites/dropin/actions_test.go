//go:build integration

package dropin

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// action is a step of a user, of Kubernetes or of the storage.
type action struct {
	name string
	// weight is how often it is drawn, compared with the other possible ones.
	weight   int
	possible func(*user, outcome) bool
	do       func(*user)
}

func (a *action) String() string { return a.name }

func always(*user, outcome) bool       { return true }
func isBound(_ *user, o outcome) bool  { return o.volumes[original].Bound }
func hasPV(_ *user, o outcome) bool    { return o.volumes[original].HasPV }
func hasClaim(_ *user, o outcome) bool { return o.volumes[original].Claimed }

func isPending(_ *user, o outcome) bool {
	return o.volumes[original].Claimed && !o.volumes[original].Bound
}

func hasAttachment(_ *user, o outcome) bool {
	return o.attachments[nodeA].Exists || o.attachments[nodeB].Exists
}

func isUsable(u *user, o outcome) bool { return isBound(u, o) && !o.volumes[original].Terminating }

// mayCreate holds while a CreateVolume can follow.
func mayCreate(u *user, o outcome) bool {
	return u.uids[original] == "" || isPending(u, o) || u.uids[clone] == ""
}

var (
	idle        = &action{"wait", 1, always, func(*user) {}}
	createClaim = &action{"create the claim", 60, func(u *user, _ outcome) bool { return u.uids[original] == "" }, func(u *user) { u.createClaim(original) }}
	deleteClaim = &action{"delete the claim", 10, hasClaim, func(u *user) { u.deleteClaim(original) }}
	createClone = &action{"clone the claim", 6, func(u *user, o outcome) bool { return isUsable(u, o) && u.uids[clone] == "" }, func(u *user) { u.createClaim(clone) }}
	deleteClone = &action{"delete the clone", 6, func(_ *user, o outcome) bool { return o.volumes[clone].Claimed }, func(u *user) { u.deleteClaim(clone) }}

	createSuccessor = &action{"create the claim again", 12, func(u *user, o outcome) bool {
		return u.uids[original] != "" && !hasClaim(u, o) && u.uids[successor] == ""
	}, func(u *user) { u.createClaim(successor) }}
	deleteSuccessor = &action{"delete the new claim", 8, func(_ *user, o outcome) bool { return o.volumes[successor].Claimed }, func(u *user) { u.deleteClaim(successor) }}
	blockedDeletion = &action{"delete the claim while a finalizer keeps it", 2, isPending, func(u *user) {
		u.patchClaim(types.StrategicMergePatchType, `{"metadata":{"finalizers":["example.com/backup"]}}`)
		u.deleteClaim(original)
	}}
	selectNodeB = &action{"select node b", 40, func(u *user, o outcome) bool { return u.delayed && isPending(u, o) && !o.volumes[original].Scheduled }, func(u *user) {
		u.patchClaim(types.MergePatchType, fmt.Sprintf(`{"metadata":{"annotations":{%q:%q}}}`, selectedNode, nodeB.name(u.sequence)))
	}}

	unselectNode = &action{"remove the selected node", 4, func(u *user, o outcome) bool { return isPending(u, o) && o.volumes[original].Scheduled }, func(u *user) {
		u.patchClaim(types.MergePatchType, fmt.Sprintf(`{"metadata":{"annotations":{%q:null}}}`, selectedNode))
	}}

	deleteClass  = &action{"delete the class", 1, always, (*user).deleteClass}
	replaceClass = &action{"replace the class", 2, always, func(u *user) {
		u.deleteClass()
		u.createClass("slow")
	}}

	setRetain = &action{"set Retain", 2, hasPV, func(u *user) { u.setPolicy(v1.PersistentVolumeReclaimRetain) }}
	setDelete = &action{"set Delete", 8, func(_ *user, o outcome) bool { return o.volumes[original].Retain }, func(u *user) { u.setPolicy(v1.PersistentVolumeReclaimDelete) }}
	deletePV  = &action{"delete the PersistentVolume", 2, hasPV, (*user).deletePV}
	hasNoCopy = func(u *user, o outcome) bool { return isBound(u, o) && !o.copyExists }
	copyPV    = &action{"write a second PersistentVolume of the volume", 1, hasNoCopy, func(u *user) {
		u.copyPV(func(pv *v1.PersistentVolume) {
			pv.Spec.ClaimRef, pv.Spec.StorageClassName, pv.Spec.PersistentVolumeReclaimPolicy = nil, "", v1.PersistentVolumeReclaimRetain
		})
	}}
	restorePV = &action{"restore the PersistentVolume from a backup", 1, hasNoCopy, func(u *user) {
		u.copyPV(func(pv *v1.PersistentVolume) {
			pv.Spec.ClaimRef.UID, pv.Spec.PersistentVolumeReclaimPolicy = "of-another-cluster", v1.PersistentVolumeReclaimDelete
		})
	}}
	forbidSecret = &action{"name a deletion secret that the sidecar may not read", 1, hasPV, func(u *user) {
		u.patchPV(`{"metadata":{"annotations":{"volume.kubernetes.io/provisioner-deletion-secret-name":"key","volume.kubernetes.io/provisioner-deletion-secret-namespace":"default"}}}`)
	}}

	attachA, attachB = attachTo(nodeA), attachTo(nodeB)
	detachA, detachB = detachFrom(nodeA), detachFrom(nodeB)
	attachBToo       = &action{"attach to b although a has it", 2, func(u *user, o outcome) bool {
		return isUsable(u, o) && o.attachments[nodeA].Exists && !o.attachments[nodeB].Exists
	}, attachB.do}
	unprotectA = &action{"remove the finalizer of a's VolumeAttachment", 2, func(_ *user, o outcome) bool { return o.attachments[nodeA].Exists }, func(u *user) {
		u.removeAttachmentFinalizers(nodeA)
	}}
	detachAtStorage = &action{"detach the disk at the storage", 8, hasAttachment, (*user).detachAtStorage}
	replaceMachineA = &action{"give node a another ID", 1, hasAttachment, func(u *user) { u.registerDrivers(nodeA.name(u.sequence), nodeA.newID()) }}
	deleteNodeA     = &action{"delete node a", 1, always, (*user).deleteNodeA}
	addNodeA        = &action{"add node a again", 12, func(u *user, _ outcome) bool { return u.lacksNodeA }, (*user).addNodeA}

	createFails       = faulty(create, mayCreate, fault{code: codes.Internal})
	createFailsLate   = faulty(create, mayCreate, fault{code: codes.Internal, effect: true})
	createUnavailable = faulty(create, mayCreate, fault{code: codes.Unavailable})
	createTimesOut    = faulty(create, mayCreate, fault{code: codes.DeadlineExceeded, effect: true})
	createSlowOnce    = faulty(create, mayCreate, fault{code: codes.DeadlineExceeded, effect: true, once: true})
	publishFailsOnce  = faulty(publish, isBound, fault{code: codes.Internal, once: true})
	unpublishFails    = faulty(unpublish, hasAttachment, fault{code: codes.Internal})
	heal              = &action{"end the faults", 14, func(u *user, _ outcome) (faulty bool) {
		u.side.driver.locked(func() { faulty = len(u.storage.faults) > 0 })
		return faulty
	}, (*user).heal}
)

var actions = []*action{
	idle, createClaim, deleteClaim, createClone, deleteClone, createSuccessor, deleteSuccessor, blockedDeletion, selectNodeB, unselectNode, deleteClass, replaceClass,
	setRetain, setDelete, deletePV, copyPV, restorePV, forbidSecret,
	attachA, attachB, detachA, detachB, attachBToo, unprotectA, detachAtStorage, replaceMachineA, deleteNodeA, addNodeA,
	heal, createFails, createFailsLate, createUnavailable, createTimesOut, createSlowOnce, publishFailsOnce, unpublishFails,
	faulty(create, mayCreate, fault{code: codes.ResourceExhausted}),
	faulty(create, mayCreate, fault{code: codes.OutOfRange}),
	faulty(publish, isBound, fault{code: codes.Internal}),
	faulty(publish, isBound, fault{code: codes.NotFound}),
	faulty(publish, isBound, fault{code: codes.DeadlineExceeded, effect: true}),
	faulty(unpublish, hasAttachment, fault{code: codes.NotFound}),
	faulty(unpublish, hasAttachment, fault{code: codes.DeadlineExceeded, effect: true, once: true}),
	faulty(remove, hasPV, fault{code: codes.Internal}),
	faulty(remove, hasPV, fault{code: codes.DeadlineExceeded, effect: true}),
}

// attachTo waits for the other node's detach, as the attach-detach controller does.
func attachTo(n node) *action {
	return &action{"attach to " + n.zone(), 25, func(u *user, o outcome) bool {
		isFree := u.shared || !hasAttachment(u, o)
		return isUsable(u, o) && isFree && !o.attachments[n].Exists
	}, func(u *user) { u.attach(n) }}
}

func detachFrom(n node) *action {
	return &action{"detach from " + n.zone(), 25, func(_ *user, o outcome) bool { return o.attachments[n].wanted() }, func(u *user) { u.detach(n) }}
}

func faulty(m method, possible func(*user, outcome) bool, f fault) *action {
	return &action{fmt.Sprintf("%s %s effect:%t once:%t", m, f.code, f.effect, f.once), 2, possible, func(u *user) { u.setFault(m, f) }}
}

// drawAction draws one of the actions that are possible on both sides.
func drawAction(dice *rand.Rand, possible func(*action) bool) *action {
	var lots []*action
	for _, a := range actions {
		if possible(a) {
			lots = append(lots, slices.Repeat([]*action{a}, a.weight)...)
		}
	}
	return lots[dice.IntN(len(lots))]
}

func drawSetting(dice *rand.Rand) setting {
	s := setting{delayed: dice.IntN(2) == 0, shared: dice.IntN(6) == 0}
	for _, h := range []habit{
		detachesAnywhere, attachesTwice, busyIsUnavailable, failsSecondPublish, listsOnlyAttached, spellsNodeIDs,
		roundsUp, clonesBesideSource, forgetsSource, failsSecondCreate, detachesBeforeDelete,
	} {
		if dice.IntN(3) == 0 {
			s.habits = append(s.habits, h)
		}
	}
	if findsOlder := dice.IntN(6); findsOlder < 2 {
		s.habits = append(s.habits, []habit{imports, namesAfterClaim}[findsOlder])
	}
	return s
}

// script is a sequence that chance would rarely find.
type script struct {
	setting
	actions []*action
	// exception is the row of the manual that it shows, or "" if both sides must agree throughout.
	exception string
}

func with(habits ...habit) setting { return setting{habits: habits} }

var scripts = map[string]script{
	"move-after-error":  {with(detachesAnywhere), []*action{createClaim, publishFailsOnce, attachA, detachA, attachB}, ""},
	"withdrawn-import":  {with(imports), []*action{createFails, createClaim, deleteClaim, heal}, ""},
	"failing-detach":    {with(spellsNodeIDs, attachesTwice), []*action{createClaim, attachA, unpublishFails, detachA}, ""},
	"rounded-clone":     {with(roundsUp), []*action{createClaim, createClone}, ""},
	"clone-elsewhere":   {setting{habits: []habit{clonesBesideSource}, delayed: true}, []*action{createClaim, createClone}, ""},
	"lost-attachment":   {with(listsOnlyAttached), []*action{createClaim, attachA, detachAtStorage}, ""},
	"abandoned-in-time": {with(), []*action{createTimesOut, createClaim, deleteClaim, heal}, ""},
	"node-gone":         {setting{delayed: true}, []*action{createTimesOut, createClaim, deleteNodeA, heal}, ""},
	"node-rejected":     {setting{delayed: true}, []*action{createFails, createClaim, unselectNode, heal, idle, selectNodeB}, ""},
	"class-replaced":    {with(), []*action{createTimesOut, createClaim, replaceClass, heal}, ""},
	"class-deleted":     {with(), []*action{createTimesOut, createClaim, deleteClass, heal}, ""},
	"pv-before-claim":   {with(), []*action{createClaim, deletePV, deleteClaim}, ""},
	"node-back":         {with(), []*action{createClaim, attachA, deleteNodeA, addNodeA, detachA}, ""},

	// The spare node is replaced between the third action and the fourth, and the sidecars restart for the fifth.
	"zone-after-error": {with(), []*action{createFails, idle, createClaim, heal}, ""},
	"zone-in-doubt":    {with(), []*action{createUnavailable, idle, createClaim, heal}, ""},
	"zone-in-restart":  {with(), []*action{createUnavailable, idle, createClaim, idle, heal}, ""},
	// The spare node is removed between the sixth action and the seventh.
	"zone-with-class": {with(), []*action{createUnavailable, idle, idle, idle, idle, createClaim, replaceClass, heal}, nodesChanged},

	"second-node":       {with(attachesTwice), []*action{createClaim, attachA, attachBToo}, secondNode},
	"unprotected":       {with(), []*action{createClaim, attachA, unprotectA, detachA}, finalizerRemoved},
	"new-machine":       {with(), []*action{createClaim, attachA, replaceMachineA, detachA}, newNodeID},
	"clone-of-import":   {with(imports), []*action{createClaim, createClone}, unusableVolume},
	"blocked-deletion":  {with(imports), []*action{createFails, createClaim, blockedDeletion, heal}, terminatingClaim},
	"gone-in-restart":   {with(), []*action{createTimesOut, createClaim, idle, idle, deleteClaim, heal}, onlyInJournal},
	"abandoned-subdir":  {with(namesAfterClaim), []*action{createUnavailable, createClaim, deleteClaim, heal}, mayHaveOlderData},
	"recreated-subdir":  {with(namesAfterClaim), []*action{createClaim, setRetain, deleteClaim, createSuccessor, idle, setDelete}, stillReferred},
	"source-deleted":    {with(), []*action{createClaim, createTimesOut, createClone, deleteClaim, heal}, sourceDeleted},
	"both-deleted":      {with(), []*action{createClaim, createTimesOut, createClone, deleteClaim, heal, idle, deleteClone}, sourceDeleted},
	"second-pv":         {with(), []*action{createClaim, copyPV, deleteClaim}, stillReferred},
	"restored-pv":       {with(), []*action{createClaim, restorePV}, restoredPV},
	"unreadable-secret": {with(), []*action{createClaim, forbidSecret, deleteClaim}, ""},
}
