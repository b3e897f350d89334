package powerfence

import (
	"maps"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

// longLock is how long a machine must be locked before that counts as a missing right. Two hourly checks in a row reach it.
const longLock = statusInterval / 2

// reports has what each built-in agent has last reported about its machine. It is not stored, because the next leader can
// ask again, whatever the machine's state.
type reports struct {
	mu       sync.Mutex
	byTarget map[string]agentspec.Report
	// lockedSince is the first of the reports in a row that had a lock.
	lockedSince map[string]time.Time
}

func (r *reports) get(d power.Device) (report agentspec.Report, known bool) {
	if !d.IsBuiltIn() {
		return report, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	report, known = r.byTarget[d.Target()]
	return report, known
}

func (r *reports) set(d power.Device, report agentspec.Report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byTarget[d.Target()] = report
}

// denyIfLongLocked makes a lock of the machine that lasts count as a missing right to switch it. A short one, as for a
// nightly backup, should page no operator.
func (r *reports) denyIfLongLocked(d power.Device, report agentspec.Report, now time.Time) agentspec.Report {
	r.mu.Lock()
	defer r.mu.Unlock()

	switch since, known := r.lockedSince[d.Target()]; {
	case report.Lock == "":
		delete(r.lockedSince, d.Target())
	case !known:
		r.lockedSince[d.Target()] = now
	case now.Sub(since) >= longLock:
		report.MaySwitch = agentspec.RightDenied
		report.Remedy = report.Lock
	}
	return report
}

func (r *reports) noteDestroyed(d power.Device) {
	report, _ := r.get(d)
	report.Destroyed = true
	r.set(d, report)
}

// retain forgets the devices that none of the nodes has.
func (r *reports) retain(f *power.File, nodes []*v1.Node) {
	targets := sets.New[string]()
	for _, node := range nodes {
		for _, d := range f.DevicesOf(node) {
			targets.Insert(d.Target())
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.byTarget, func(target string, _ agentspec.Report) bool { return !targets.Has(target) })
	maps.DeleteFunc(r.lockedSince, func(target string, _ time.Time) bool { return !targets.Has(target) })
}
