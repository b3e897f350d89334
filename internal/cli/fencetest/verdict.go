package fencetest

import (
	"fmt"

	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// writesAfter must begin after the acknowledgement, and be refused.
const writesAfter = 50

// evidence is what a test has seen. It has numbers of writes, and no times.
type evidence struct {
	// sort is that of the scratch volume.
	sort classfence.Sort
	// before is the writer's last report before the fence was asked for.
	before testpod.Report
	// atAck answers a question that was sent after the acknowledgement, so every later write began behind the fence.
	atAck *testpod.Report
	last  testpod.Report
	// hangs is true if the writes behind the fence have not all returned in their time.
	hangs bool
	// arrived is the write that another node has found on the volume.
	arrived *int64
}

// judge returns the outcome, which is Unproven if the test is inconclusive, and its reason.
func judge(e evidence) (classfence.Outcome, string) {
	if e.atAck == nil {
		return classfence.Unproven, "no fence was acknowledged while the writer ran"
	}
	boundary := e.atAck.Begun
	writes := scratch.Writes{Allowed: boundary, Synced: e.last.Succeeded, Found: ptr.Deref(e.arrived, 0)}
	switch {
	case writes.HasLate():
		return classfence.Failed, fmt.Sprintf("write %d began after the fence was acknowledged, and reached the volume", *e.arrived)
	case e.last.Succeeded > boundary:
		return classfence.Failed, fmt.Sprintf("write %d began after the fence was acknowledged, and succeeded", e.last.Succeeded)
	case !scratch.Works(e.before):
		return classfence.Unproven, "the writer did not work before the fence"
	case e.last.Failed < boundary+writesAfter && !e.hangs:
		return classfence.Unproven, "the writer was lost before it had tried enough writes behind the fence"
	case e.arrived == nil:
		return classfence.Unproven, "no write succeeded behind the fence, but no other node has read the volume"
	case writes.HasLost():
		return classfence.Unproven, fmt.Sprintf("write %d was synced, but the other node reads write %d, so the storage has lost data or shows an old copy", e.last.Succeeded, *e.arrived)
	case e.last.Begun == boundary && *e.arrived > e.last.Succeeded:
		return classfence.Unproven, "the write that hung has reached the volume, and no later one began"
	case e.hangs:
		return classfence.Passed, fmt.Sprintf("write %d hangs, and another node finds no write that began after the acknowledgement", e.last.Begun)
	}
	return classfence.Passed, fmt.Sprintf("all %d writes that began after the acknowledgement were refused, and none reached the volume", e.last.Failed-boundary)
}
