package drill

import (
	"errors"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// evidence is what a drill has seen.
type evidence struct {
	// pod is the first one, and from its node.
	pod  types.UID
	from string
	// synced is the last write that this pod was seen to sync.
	synced   int64
	syncedAt time.Time

	// asked is true once the drill has asked the user to cut the machine, and wasCut once the writer has fallen silent.
	asked, wasCut bool
	// restarted is true if the first pod has started again where it was.
	restarted bool

	// to is the successor's node, and successor its last line. That comes after each line that gave synced.
	to        string
	successor *testpod.Line
	// move is ha-sidecar's record, and zero if there is none. knowsMove is true if it was read after that line.
	move      status.PastMove
	knowsMove bool
}

func (e evidence) writes() scratch.Writes {
	if e.successor == nil || e.successor.Found == nil {
		return scratch.Writes{}
	}
	return scratch.Writes{Allowed: e.successor.Found.First, Synced: e.synced, Found: e.successor.Found.Last}
}

// findDamage says what the successor has found wrong, or returns "".
func (e evidence) findDamage() string {
	if e.successor == nil {
		return ""
	}

	switch writes := e.writes(); {
	case e.successor.Found == nil:
		return fmt.Sprintf("node %s finds none of the %d writes that node %s had synced", e.to, e.synced, e.from)
	case writes.HasLate():
		return fmt.Sprintf("two nodes wrote at once: write %d of node %s reached the volume while the pod ran on node %s, so the fence does not stop a writer", writes.Found, e.from, e.to)
	case e.successor.Found.Error != "":
		return fmt.Sprintf("node %s cannot read what node %s wrote: %s", e.to, e.from, e.successor.Found.Error)
	case writes.HasLost():
		return fmt.Sprintf("write %d was synced, but node %s reads write %d, so the storage has lost data or shows an old copy", writes.Synced, e.to, writes.Found)
	case e.successor.Wrote.Failed > 0:
		return fmt.Sprintf("the pod cannot write on node %s: %s", e.to, e.successor.Wrote.Error)
	}
	return ""
}

// hasWatched reports whether the successor works, and has looked long enough for a second writer.
func (e evidence) hasWatched() bool {
	return e.successor != nil && e.successor.Found != nil && e.successor.Found.Reads >= readsToWatch && scratch.Works(e.successor.Wrote) && e.knowsMove
}

func (e evidence) isComplete() bool { return e.restarted || e.findDamage() != "" || e.hasWatched() }

// judge returns the verdict and its reason. stopped is why the evidence is not complete, or nil.
func judge(e evidence, stopped error) (status.Verdict, string) {
	timeout, timedOut := errors.AsType[timeoutError](stopped)
	switch damage := e.findDamage(); {
	case damage != "":
		return status.DrillFailed, damage
	case e.restarted:
		return status.DrillInconclusive, "the pod started again on node " + e.from + " before it was moved; keep the machine cut until the verdict"
	case timedOut && timeout.stage == waitingForCut && e.wasCut:
		return status.DrillInconclusive, "node " + e.from + " was back before the pod was moved; keep the machine cut until the verdict"
	case timedOut && timeout.stage == waitingForCut:
		return status.DrillInconclusive, fmt.Sprintf("nobody has cut machine %s within %v", e.from, timeout.after)
	case timedOut && !e.wasCut && e.move.From == "" && timeout.stage != waitingForServer:
		return status.DrillInconclusive, "the pod was deleted before its machine was cut, and " + stopped.Error()
	case timedOut && timeout.stage != waitingForServer:
		return status.DrillFailed, "the pod is not back: " + stopped.Error()
	case !e.hasWatched():
		return status.DrillInconclusive, fmt.Sprint(stopped)
	case e.move.From != e.from:
		return status.DrillInconclusive, "the pod was replaced, but ha-sidecar has not moved it; a drain or a deleted pod is no failure of a machine"
	case e.move.Failure != status.DeadNode, e.to == e.from:
		return status.DrillInconclusive, "the pod was replaced, but it has not left a dead machine; cut the machine, and not only its path to the storage"
	}

	why := fmt.Sprintf("the pod moved from %s to %s. All %d writes that were seen synced are there, and %[1]s wrote nothing after the move", e.from, e.to, e.synced)
	if e.move.Way == status.MachineOff {
		why += ". The machine was known to be off, so no fence was used"
	}
	return status.DrillPassed, why
}

func (d *drill) judge(stopped error) status.Drill {
	verdict, why := judge(d.seen, stopped)
	return status.Drill{
		TypeMeta: metav1.TypeMeta{APIVersion: status.APIVersion, Kind: "Drill"}, Verdict: verdict, Why: why, Class: d.class,
		From: d.seen.from, To: d.seen.to, Synced: d.seen.synced, Found: d.seen.writes().Found, Move: d.seen.move,
	}
}
