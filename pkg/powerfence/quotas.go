package powerfence

import (
	"context"
	"maps"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// A cloud's quota of requests is shared with its CSI driver. Only work that is repeated waits for it, so that one stuck
// machine cannot delay the first attempt on another.

const (
	// quotaShare is the part of a quota that repeated work may use. It leaves room in a tenth for first attempts and checks.
	quotaShare = 20
	// quotaBurst is how much unused share is saved.
	quotaBurst = 20 * time.Minute
)

// quotas is a token bucket for each credential, which may go into debt.
type quotas struct {
	mu sync.Mutex
	// paidAt is when the share of a credential has covered the requests so far.
	paidAt map[string]time.Time
	// turns has when a job may be repeated. A later debt does not move it, so no job starves.
	turns map[job]time.Time
}

// job is work for a node that is repeated for as long as something is stuck.
type job struct{ node, name string }

func (d device) hasQuota() bool { return d.isBuiltIn() && d.platform.HourlyQuota > 0 }

func (q *quotas) spend(d device, requests int, now time.Time) {
	if !d.hasQuota() {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	cost := time.Duration(requests) * quotaShare * time.Hour / time.Duration(d.platform.HourlyQuota)
	q.paidAt[d.credential()] = later(q.paidAt[d.credential()], now.Add(-quotaBurst)).Add(cost)
}

// freeAt is when none of the devices' credentials is in debt.
func (q *quotas) freeAt(devices []device) (at time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, d := range devices {
		if d.hasQuota() {
			at = later(at, q.paidAt[d.credential()])
		}
	}
	return at
}

func (q *quotas) isDue(j job, now time.Time) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !now.Before(q.turns[j])
}

func (q *quotas) setTurn(j job, at, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.turns[j] = at
	maps.DeleteFunc(q.turns, func(_ job, turn time.Time) bool { return turn.Before(now) })
}

// callAndSpend is callAsLeader for all but the checks, whose number does not depend on what is stuck.
func (c *Controller) callAndSpend(ctx context.Context, d device, a action) error {
	start := c.cfg.Clock.Now()
	err := c.callAsLeader(ctx, d, a)
	c.quotas.spend(d, agentspec.MaxRequests(string(a), c.cfg.Clock.Since(start)), c.cfg.Clock.Now())
	return err
}

// inTurn runs a job for a node, unless the debt that its last run has left is still being paid.
func (c *Controller) inTurn(node *v1.Node, name string, run func()) {
	j, devices := job{node.Name, name}, c.file.Load().devicesOf(node)
	if !c.quotas.isDue(j, c.cfg.Clock.Now()) {
		return
	}
	before := c.quotas.freeAt(devices)
	run()
	if after := c.quotas.freeAt(devices); after.After(before) {
		c.quotas.setTurn(j, after, c.cfg.Clock.Now())
	}
}

// admitRecheck spends the requests of a repeated check, unless that would add to a debt. The hourly check remains.
func (c *Controller) admitRecheck(node *v1.Node) bool {
	const requests = 2 // identify and status
	now, devices := c.cfg.Clock.Now(), c.file.Load().devicesOf(node)
	if c.quotas.freeAt(devices).After(now) {
		return false
	}
	for _, d := range devices {
		c.quotas.spend(d, requests, now)
	}
	return true
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
