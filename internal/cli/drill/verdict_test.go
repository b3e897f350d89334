package drill

import (
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestVerdict(t *testing.T) {
	waited := func(s stage) error { return timeoutError{stage: s, after: time.Minute} }
	noSuccessor := func(e *evidence) { e.successor = nil }

	for name, c := range map[string]struct {
		edit    func(*evidence)
		stopped error
		want    status.Verdict
		why     string
	}{
		"a clean move":                  {func(*evidence) {}, nil, status.DrillPassed, "from n1 to n2"},
		"the last write is the synced":  {func(e *evidence) { e.synced = 52 }, nil, status.DrillPassed, "52 writes"},
		"one write is lost":             {func(e *evidence) { e.synced = 53 }, nil, status.DrillFailed, "write 53 was synced, but node n2 reads write 52"},
		"one write is late":             {func(e *evidence) { e.successor.Found.Last++ }, nil, status.DrillFailed, "two nodes wrote at once"},
		"the file is gone":              {func(e *evidence) { e.successor.Found = nil }, nil, status.DrillFailed, "finds none of the 50 writes"},
		"the file is damaged":           {func(e *evidence) { e.successor.Found.Error = "it is damaged" }, nil, status.DrillFailed, "it is damaged"},
		"the successor cannot write":    {func(e *evidence) { e.successor.Wrote.Failed = 3 }, nil, status.DrillFailed, "cannot write on node n2"},
		"the successor's writes hang":   {func(e *evidence) { e.successor.Wrote.Succeeded = 0 }, waited(watching), status.DrillFailed, "the pod is not back"},
		"the pod stays":                 {noSuccessor, waited(waitingForMove), status.DrillFailed, "waited 1m0s for the pod to be moved"},
		"no successor starts":           {noSuccessor, waited(waitingForSuccessor), status.DrillFailed, "the successor to start"},
		"a drain has replaced the pod":  {func(e *evidence) { e.move = status.PastMove{} }, nil, status.DrillInconclusive, "has not moved it"},
		"only the volume was lost":      {func(e *evidence) { e.move.Failure = status.LostPath }, nil, status.DrillInconclusive, "not left a dead machine"},
		"the pod is on its old node":    {func(e *evidence) { e.to = e.from }, nil, status.DrillInconclusive, "not left a dead machine"},
		"the machine was declared off":  {func(e *evidence) { e.move.Way = status.MachineOff }, nil, status.DrillPassed, "no fence was used"},
		"the StatefulSet was deleted":   {func(e *evidence) { *e = evidence{from: "n1"} }, waited(waitingForSuccessor), status.DrillInconclusive, "before its machine was cut"},
		"a late write after a drain":    {func(e *evidence) { e.move.From = ""; e.successor.Found.Last++ }, nil, status.DrillFailed, "two nodes"},
		"the watch was too short":       {func(e *evidence) { e.successor.Found.Reads-- }, waited(waitingForServer), status.DrillInconclusive, "an API server"},
		"nobody cuts":                   {func(e *evidence) { e.successor, e.wasCut = nil, false }, waited(waitingForCut), status.DrillInconclusive, "nobody has cut machine n1"},
		"the network is back too early": {noSuccessor, waited(waitingForCut), status.DrillInconclusive, "keep the machine cut"},
		"the machine reboots at once":   {func(e *evidence) { e.successor, e.restarted = nil, true }, nil, status.DrillInconclusive, "keep the machine cut"},
	} {
		e := evidence{
			from: "n1", to: "n2", synced: 50, asked: true, wasCut: true, move: status.PastMove{From: "n1", Failure: status.DeadNode}, knowsMove: true,
			successor: &testpod.Line{Wrote: testpod.Report{Begun: 100, Succeeded: 100}, Found: &testpod.Found{First: 52, Last: 52, Reads: readsToWatch}},
		}
		c.edit(&e)

		got, why := judge(e, c.stopped)

		if got != c.want || !strings.Contains(why, c.why) || e.isComplete() != (c.stopped == nil) {
			t.Errorf("%s: %s: %s; complete: %t", name, got, why, e.isComplete())
		}
	}
}
