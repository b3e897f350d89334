package nodestate

import (
	"cmp"
	"context"
	"crypto/x509"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// A handshake costs both sides some work, so ports are probed only when there is a cause.
const (
	// portInterval is the pause between two rounds.
	portInterval = 500 * time.Millisecond
	// witnessInterval is how often the other nodes are probed while a failure is recent.
	witnessInterval = 5 * time.Second
	// After recentFor, the time to reconnect and Config.Silence, a failure is probed only at idleInterval.
	recentFor    = 2 * time.Minute
	idleInterval = 30 * time.Second
	// filteredInterval is the longest pause between two probes of a working node whose port does not answer. A firewall
	// seldom changes, and may hide thousands of ports.
	filteredInterval = 10 * time.Minute
	// renewalShowsWithin is how long after a kubelet's exit its last renewal may still arrive, as through a watch that
	// has had to reconnect.
	renewalShowsWithin = 15 * time.Second
	// maxWitnesses bounds the sample of the other nodes, and maxDials the connections at one time.
	maxWitnesses = 64
	maxDials     = 256
)

// port is what the probes of one kubelet's port have shown.
type port struct {
	// probedAt is when the last probe began.
	probedAt time.Time
	// missedSince is when the current run of unanswered probes began. It is zero if the last one was answered.
	missedSince time.Time
	// refusedSince is when the first refused probe began since the port last accepted one, or zero.
	refusedSince time.Time
}

func (p port) answers() bool { return !p.probedAt.IsZero() && p.missedSince.IsZero() }

// silentTime is the time from the first to the last of the probes that the port has missed in a row.
func (p port) silentTime() time.Duration {
	if p.missedSince.IsZero() {
		return 0
	}
	return p.probedAt.Sub(p.missedSince)
}

// refuses reports whether the port refuses connections, and no renewal has shown yet that a firewall does that.
func (p port) refuses() bool { return p.answers() && !p.refusedSince.IsZero() }

func (p port) accepts() bool { return p.answers() && !p.refuses() }

// after returns what is known after one more probe, and what that probe means. renewedAt is when the node's Lease was
// last seen to change.
func (p port) after(result probeResult, began, renewedAt time.Time) (port, probeResult) {
	next := port{probedAt: began}

	if result == portSilent {
		next.missedSince = cmp.Or(p.missedSince, began)
		next.refusedSince = p.refusedSince // A firewall limits the rate of its refusals.
	}
	if result != portRefuses {
		return next, result
	}

	// A kubelet that renews its Lease also listens. So it is a firewall that refuses, and it would refuse for a dead
	// machine too.
	next.refusedSince = cmp.Or(p.refusedSince, began)
	if renewedAt.Sub(next.refusedSince) >= renewalShowsWithin {
		next.missedSince = next.refusedSince
		return next, portSilent
	}
	return next, result
}

// probePorts connects to the ports of kubelets until ctx ends.
func (l *Leases) probePorts(ctx context.Context) {
	ticker := l.cfg.Clock.NewTicker(portInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C():
		}

		began := l.cfg.Clock.Now()
		if due := l.findDuePorts(began); len(due) > 0 {
			l.recordProbes(began, due, l.probe(ctx, due))
			l.signalEvidence()
		}
	}
}

// findDuePorts returns the nodes to probe: those that are late, new, or have missed a probe, and some others to
// compare them with.
func (l *Leases) findDuePorts(now time.Time) (due []string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if now.Before(l.nextProbeAt) && l.isAtRest(now) {
		return nil
	}

	l.nextProbeAt = now.Add(idleInterval)
	// witnessEvery is how often the other nodes are probed for comparison. It stays 0 if no Lease is late.
	var witnessEvery time.Duration
	// rollCallSince is the start of the latest silence that is long enough for its node to fail, or zero.
	var rollCallSince time.Time
	for name, seen := range l.seen {
		p := l.ports[name]
		var interval time.Duration
		switch late := seen.isLate(now); {
		case !late && p.refuses():
			interval = 0 // until the next renewal shows who refuses
		case !late && p.answers(), late && !Reported(l.node(name)).MayRun():
			continue
		case !late && p.missedSince.After(seen.at):
			interval = 0
		case !late:
			// A node that missed a probe just before a renewal must not count as filtered for long.
			interval = min(filteredInterval, p.probedAt.Sub(p.missedSince))
		case p.refuses():
			interval = witnessInterval // The machine may reboot at any time, and only its silence would show that.
		case seen.answered && p.answers():
			interval = l.whileRecent(seen, witnessInterval, now)
		default:
			interval = l.whileSilent(seen, p, now)
			witnessEvery = min(cmp.Or(witnessEvery, idleInterval), max(interval, witnessInterval))
			if l.cfg.Silence > 0 && now.Sub(p.missedSince) >= l.cfg.Silence && p.missedSince.After(rollCallSince) {
				rollCallSince = p.missedSince
			}
		}

		if at := p.probedAt.Add(interval); !now.Before(at) {
			due = append(due, name)
		} else if at.Before(l.nextProbeAt) {
			l.nextProbeAt = at
		}
	}

	if witnessEvery == 0 {
		return due
	}

	due = slices.Concat(due, l.findDueWitnesses(witnessEvery, now), l.findUnseenSince(rollCallSince))
	slices.Sort(due)
	return slices.Compact(due)
}

func (l *Leases) findDueWitnesses(interval time.Duration, now time.Time) []string {
	sample, _ := l.witnesses(now)
	return slices.DeleteFunc(sample, func(name string) bool {
		p := l.ports[name]
		return !p.answers() || now.Sub(p.probedAt) < interval
	})
}

// findUnseenSince returns the nodes for whose next renewal a silent node would have to wait, unless they are probed.
// The witnesses are only a sample, and a lost rack may have none.
func (l *Leases) findUnseenSince(since time.Time) (names []string) {
	for name, p := range l.ports {
		if p.accepts() && l.lastSeenRunning(name).Before(since) {
			names = append(names, name)
		}
	}
	return names
}

// whileSilent returns the interval for a late node that does not answer. A silence that has just begun is timed closely.
func (l *Leases) whileSilent(seen observation, p port, now time.Time) time.Duration {
	if seen.answered && p.silentTime() < silentFor {
		return 0
	}
	return l.whileRecent(seen, 0, now)
}

// whileRecent returns an interval while the Lease has been late for a short time, and idleInterval after that.
func (l *Leases) whileRecent(seen observation, interval time.Duration, now time.Time) time.Duration {
	if now.Sub(seen.at) < recentFor+l.cfg.ReconnectTimeout+l.cfg.Silence {
		return interval
	}
	return idleInterval
}

// witnesses returns an even sample of the nodes that are seen to renew their Leases in time, and how many do.
func (l *Leases) witnesses(now time.Time) (sample []string, renewing int) {
	if l.sorted == nil {
		l.sorted = slices.Sorted(maps.Keys(l.seen))
	}

	names := slices.DeleteFunc(slices.Clone(l.sorted), func(name string) bool {
		seen := l.seen[name]
		return !seen.renewed || seen.isLate(now)
	})

	size := min(len(names), maxWitnesses)
	for i := range size {
		sample = append(sample, names[i*len(names)/size])
	}
	return sample, len(names)
}

// probe returns a result for each node.
func (l *Leases) probe(ctx context.Context, names []string) []probeResult {
	results := make([]probeResult, len(names))
	var group errgroup.Group
	group.SetLimit(maxDials)
	for i, name := range names {
		isOthers := func(certificate *x509.Certificate) bool {
			return namesOtherNode(certificate, name, func(other string) bool { return l.node(other) != nil })
		}
		group.Go(func() error {
			results[i] = probePort(ctx, kubeletAddress(l.node(name)), isOthers)
			return nil
		})
	}

	_ = group.Wait() // none fails
	return results
}

func (l *Leases) recordProbes(began time.Time, names []string, results []probeResult) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.evidenceStands = false
	l.nextProbeAt = time.Time{}
	reachesOthers := sync.OnceValue(func() bool { return l.reachesOthers(began) })

	for i, name := range names {
		// A probe that is older than the first reading of the Lease would make a dead node look filtered.
		seen, known := l.seen[name]
		predatesLease := !seen.renewed && began.Before(seen.at)
		if !known || predatesLease {
			continue
		}

		p, result := l.ports[name].after(results[i], began, seen.at)
		if seen.isLate(began) {
			seen.answered = seen.answered || p.answers()
			seen.wasSilent = seen.wasSilent || p.silentTime() > 0
			seen.life = seen.life.after(result, began)

			// A kubelet that has accepted a connection since then runs, and so may its pods.
			if p.accepts() {
				seen.wasGone = false
			}
		}
		l.record(name, seen)
		l.ports[name] = p
	}

	// The other nodes of this round come first. If they are silent too, it is this process that is cut off.
	for _, name := range names {
		// A VM boots too quickly for a long silence. But a reset ends the renewals and the answers together, whereas the
		// machine of a kubelet that exits refuses from the first probe on.
		seen := l.seen[name]
		endedTogether := seen.renewed && !seen.answered
		isLong := l.ports[name].silentTime() >= silentFor

		// If the port refuses after this, the machine counts as rebooted, and its pods are left to Kubernetes' eviction
		// (internal/controller/toleration). But after a few lost probes, or while our own network drops them, those pods
		// still run, and their successors would be second writers.
		if seen.wasSilent && (isLong || endedTogether) && reachesOthers() {
			seen.wasGone = true
			l.record(name, seen)
		}
	}
}
