//go:build integration

package dropin

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// The situations in the manual's table.
const (
	secondNode       = "Another node may still have a volume that allows only one"
	finalizerRemoved = "A user removes the finalizer of a VolumeAttachment"
	newNodeID        = "A node gets a new ID while it has a volume"
	unusableVolume   = "The driver returns a volume that is too small, or no copy of the data source"
	terminatingClaim = "A Pending claim is deleted, and a finalizer keeps it"
	onlyInJournal    = "A claim is deleted during CreateVolume, and only the journal can still find its volume"
	mayHaveOlderData = "A claim is deleted during CreateVolume, and its volume may have older data"
	sourceDeleted    = "A claim is deleted while it is being cloned"
	stillReferred    = "Another PersistentVolume or a claim may refer to a released volume"
	restoredPV       = "A Released PersistentVolume may come from a backup"
	nodesChanged     = "The nodes and the StorageClass change while CreateVolume has no clear result"
)

// otherRows of the table excuse no difference in the comparison.
var otherRows = []string{
	// Only the request differs. TestOnlyOurDetachHasAReason shows that.
	"A volume is detached",
	// Only an older external-provisioner differs. The script pv-before-claim shows that the present one does not.
	"A PersistentVolume with the policy Delete is deleted before its claim",
}

// exception is a situation in which ha-sidecar departs from the upstream sidecars.
type exception struct {
	situation string
	// arises reports whether a sequence is in the situation, after its last action.
	arises func(*sequence) bool
	// explains reports whether the situation can cause the difference, then or later.
	explains func(outcomes) bool
}

var exceptions = []exception{
	{restoredPV, after(restorePV), keepsMore},
	{newNodeID, after(replaceMachineA), onlyAttachmentsDiffer},
	{finalizerRemoved, after(unprotectA), onlyAttachmentsDiffer},
	{secondNode, func(s *sequence) bool { return after(attachBToo)(s) && !s.ours.shared }, onlyAttachmentsDiffer},
	{unusableVolume, func(s *sequence) bool {
		return after(createClone)(s) && (s.ours.storage.has(imports) || s.ours.storage.has(forgetsSource))
	}, func(o outcomes) bool { return o.theirs.volumes[clone].Deleted && o.ours.volumes[clone].Stored }},
	{terminatingClaim, after(blockedDeletion), func(o outcomes) bool {
		return o.volumesDifferOnly(func(ours, _ volumeState) bool { return ours.Terminating && (!ours.HasPV || ours.Retain) })
	}},
	{mayHaveOlderData, func(s *sequence) bool {
		mayBeOlder := s.ours.storage.has(namesAfterClaim) || after(createSuccessor)(s)
		return s.mayHaveCreated && mayBeOlder
	}, retainsAbandoned},
	{onlyInJournal, func(s *sequence) bool {
		return s.mayHaveCreated && after(deleteClaim, deleteClone, deleteSuccessor)(s)
	}, retainsAbandoned},
	{sourceDeleted, func(s *sequence) bool { return after(deleteClaim)(s) && s.ours.uids[clone] != "" }, func(o outcomes) bool {
		return o.theirs.sourceAwaitsClone() && o.ours.volumes[clone] != o.theirs.volumes[clone]
	}},
	{stillReferred, func(s *sequence) bool {
		return after(copyPV)(s) || after(createSuccessor)(s) && s.ours.storage.older != nil
	}, keepsMore},
	{nodesChanged, func(s *sequence) bool {
		return after(replaceClass)(s) && slices.Contains(s.done, createUnavailable) && !s.ours.delayed
	}, onlyZonesDiffer},
}

func after(actions ...*action) func(*sequence) bool {
	return func(s *sequence) bool { return slices.Contains(actions, s.done[len(s.done)-1]) }
}

func onlyAttachmentsDiffer(o outcomes) bool {
	o.ours.attachments = o.theirs.attachments
	return o.ours == o.theirs || keepsMore(o)
}

func onlyZonesDiffer(o outcomes) bool {
	for r := range roles {
		o.ours.volumes[r].Zone = o.theirs.volumes[r].Zone
		o.ours.volumes[r].Offered = o.theirs.volumes[r].Offered
	}
	return o.ours == o.theirs
}

// keepsMore reports whether ha-sidecar has each volume about which the sides differ, and upstream has deleted it.
func keepsMore(o outcomes) bool {
	return o.volumesDifferOnly(func(ours, theirs volumeState) bool { return ours.Stored && !ours.Deleted && theirs.Deleted })
}

// retainsAbandoned reports whether each volume about which the sides differ has no claim, and a PersistentVolume with Retain.
func retainsAbandoned(o outcomes) bool {
	return o.volumesDifferOnly(func(ours, theirs volumeState) bool { return ours.Retain && !ours.Claimed && !theirs.Retain })
}

func (o outcomes) volumesDifferOnly(so func(ours, theirs volumeState) bool) bool {
	for r := range roles {
		if ours, theirs := o.ours.volumes[r], o.theirs.volumes[r]; ours != theirs && !so(ours, theirs) {
			return false
		}
	}
	return o.ours.volumes != o.theirs.volumes
}

// Each exception has a script, which TestSameActionsAsUpstream plays.
func TestTheManualListsEachException(t *testing.T) {
	manual, err := os.ReadFile("../../../docs/sidecar/differences.md")
	rig.Must(t, err)
	var rows, situations, shown []string
	for line := range strings.Lines(string(manual)) {
		if cells := strings.Split(line, " | "); len(cells) > 1 && cells[0] != "| Situation" {
			rows = append(rows, strings.TrimPrefix(cells[0], "| "))
		}
	}
	for _, e := range exceptions {
		situations = append(situations, e.situation)
	}
	for _, s := range scripts {
		shown = append(shown, s.exception)
	}
	want := slices.Concat(situations, otherRows)
	slices.Sort(rows)
	slices.Sort(want)
	if !slices.Equal(rows, want) {
		t.Errorf("the manual has the rows\n%q, want\n%q", rows, want)
	}
	for _, situation := range situations {
		if !slices.Contains(shown, situation) {
			t.Errorf("no script shows %q", situation)
		}
	}
}
