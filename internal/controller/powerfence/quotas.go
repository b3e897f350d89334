package powerfence

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// This file limits the requests to a cloud, whose quota is shared with its CSI driver. Only a job that is stuck waits
// for the quota, so that one machine cannot delay the fence of another.

const (
	// Stuck jobs may use one in quotaShare of a quota's requests. Together with all other jobs and checks, the power fence
	// then stays within a tenth.
	quotaShare = 20
	// Routine checks may use one in routineShare of a quota's requests.
	routineShare = 60
	// checkRequests is the number of requests in one check: identify and status.
	checkRequests = 2
	// quotaBurst is for how long an unused share is saved up.
	quotaBurst = 20 * time.Minute
	// stuckAfter is how long a job is repeated without waiting.
	stuckAfter = 3 * time.Minute
	// jobEndsAfter is the pause after which a job counts as ended. No job that goes on pauses for so long.
	jobEndsAfter = 2 * time.Minute
)

// quotas is a token bucket for each credential, which may go into debt.
type quotas struct {
	mu sync.Mutex
	// paidAt is when the share of a credential has covered the requests so far.
	paidAt   map[string]time.Time
	nextRuns map[job]nextRun
}

// job is work that is repeated for as long as it does not succeed.
type job struct{ node, name string }

type nextRun struct {
	// began is the first of the job's runs in a row.
	began time.Time
	// at is when the job may run again. A later debt does not move it, so no job starves.
	at time.Time
}

// spend charges requests to the credential of a device.
func (q *quotas) spend(d power.Device, requests int, now time.Time) {
	if !d.HasQuota() {
		return
	}

	q.mu.Lock()
	defer q.mu.Unlock()

	cost := time.Duration(requests) * quotaShare * time.Hour / time.Duration(d.Platform.HourlyQuota)
	q.paidAt[d.Credential()] = move.Latest(q.paidAt[d.Credential()], now.Add(-quotaBurst)).Add(cost)
}

// freeAt is when none of the devices' credentials is in debt.
func (q *quotas) freeAt(devices []power.Device) (at time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, d := range devices {
		if d.HasQuota() {
			at = move.Latest(at, q.paidAt[d.Credential()])
		}
	}
	return at
}

func (q *quotas) nextRunOf(j job) time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.nextRuns[j].at
}

// noteRun records a run of a job. Once the job has lasted for the grace period, its next run has to wait until freeAt.
func (q *quotas) noteRun(j job, start, freeAt, now time.Time, grace time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()

	next := q.nextRuns[j]
	if start.Sub(next.at) > jobEndsAfter {
		next.began = start
	}
	next.at = now
	if now.Sub(next.began) >= grace {
		next.at = move.Latest(now, freeAt)
	}

	q.nextRuns[j] = next
	maps.DeleteFunc(q.nextRuns, func(_ job, t nextRun) bool { return now.Sub(t.at) > time.Hour })
}

// callAndSpend runs an agent, and charges its requests to the quota. The checks of devices do not use it, because their
// number does not depend on what is stuck.
func (c *Controller) callAndSpend(ctx context.Context, d power.Device, a power.Action) error {
	start := c.cfg.Clock.Now()
	err := c.callAsLeader(ctx, d, a)
	c.quotas.spend(d, agentspec.MaxRequests(string(a), c.cfg.Clock.Since(start)), c.cfg.Clock.Now())
	return err
}

// withinQuota runs a job for a node. It skips the run if the job is stuck, and the requests of its last run exceed its
// share of the quota so far.
func (c *Controller) withinQuota(node *v1.Node, name string, run func()) {
	j := job{node.Name, name}
	devices := c.file.Load().DevicesOf(node)
	start := c.cfg.Clock.Now()
	if start.Before(c.quotas.nextRunOf(j)) {
		return
	}

	before := c.quotas.freeAt(devices)
	run()
	if after := c.quotas.freeAt(devices); after.After(before) {
		c.quotas.noteRun(j, start, after, c.cfg.Clock.Now(), stuckAfter)
	}
}

// admitRecheck spends the requests of a repeated check, if the quota allows it. An outage of the platform hits all nodes,
// so they share one job.
func (c *Controller) admitRecheck(node *v1.Node) bool {
	j := job{name: "recheck"}
	now := c.cfg.Clock.Now()
	devices := c.file.Load().DevicesOf(node)

	if !slices.ContainsFunc(devices, power.Device.HasQuota) {
		return true
	}
	if now.Before(c.quotas.nextRunOf(j)) {
		return false
	}

	for _, d := range devices {
		c.quotas.spend(d, checkRequests, now)
	}
	c.quotas.noteRun(j, now, c.quotas.freeAt(devices), now, 0)
	return true
}

// limitRoutineChecks returns the nodes to check in one round. Routine checks run in rotation, oldest first, in a share of their
// own, so that a large cluster does not use up that of a stuck fence.
func (c *Controller) limitRoutineChecks(f *power.File, nodes []*v1.Node) (due []*v1.Node) {
	var routine []*v1.Node
	for _, node := range nodes {
		if c.isRoutineCheck(node, f.DevicesOf(node)) {
			routine = append(routine, node)
		} else {
			due = append(due, node)
		}
	}
	slices.SortStableFunc(routine, func(a, b *v1.Node) int { return c.findings.get(a.Name).at.Compare(c.findings.get(b.Name).at) })

	used := map[string]int{}
	isUsedUp := func(d power.Device) bool {
		return d.HasQuota() && used[d.Credential()] >= d.Platform.HourlyQuota/routineShare
	}
	for _, node := range routine {
		if devices := f.DevicesOf(node); !slices.ContainsFunc(devices, isUsedUp) {
			due = append(due, node)
			for _, d := range devices {
				used[d.Credential()] += checkRequests
			}
		}
	}

	return due
}

// isRoutineCheck reports whether a check counts against a quota, and can wait. The first one of a boot cannot, because
// only devices that have read the boot as on can find its machine off.
func (c *Controller) isRoutineCheck(node *v1.Node, devices []power.Device) bool {
	return slices.ContainsFunc(devices, power.Device.HasQuota) && c.isRunning(node.Name) && c.findings.readOn(node, devices)
}
