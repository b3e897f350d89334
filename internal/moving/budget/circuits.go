package budget

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A circuit breaker stops the moves while too many nodes fail, because the cause is then probably not in the nodes.
// Each driver has its own. A node that is down counts for all of them, and a failing volume only for its driver.
//
// A Domain is the tally that a breaker judges: the nodes, those that fail, and how many may. Breaker.Calm is the time
// since which that tally has been within its limit again.

// domainWith returns the tally in which the nodes that are down fail, and also the Ready nodes named in lost.
func (b *Budget) domainWith(lost []string) Domain {
	// Silent nodes do not answer on the network at all, as after the loss of a rack. They can have a higher limit.
	count := Count{Nodes: b.seen.Nodes, Failing: union(b.seen.Down, lost), Silent: b.seen.Silent, Excluded: b.seen.Excluded}
	d := newDomain(count, b.limits.MaxFailingNodes, b.limits.MaxSilentNodes)
	d.HasLostVolumes = len(lost) > 0
	if b.limit == NoLimit {
		d.Limit = NoLimit
	}
	return d
}

// domainOf returns the failures that count for a driver.
func (b *Budget) domainOf(driver string) Domain {
	d := b.domainWith(b.seen.Lost[driver])
	d.StorageIsDown = len(b.seen.Lost[driver]) > 1 && b.seen.StorageMayBeDown.Has(driver)
	return d
}

// Domain returns the failures of all drivers together.
func (b *Budget) Domain() Domain {
	return b.domainWith(union(slices.Collect(maps.Values(b.seen.Lost))...))
}

// IsMassFailure reports whether a circuit breaker is not closed, or too many nodes fail for all drivers together.
func (b *Budget) IsMassFailure() bool { return !b.IsClosed() || b.Domain().exceedsLimit() }

func union(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

func (b *Budget) driversOf(volumes []volume.Handle) (drivers []string) {
	for _, handle := range volumes {
		drivers = append(drivers, b.seen.DriverOf(handle))
	}
	return union(drivers)
}

func (b *Budget) advanceBreakers() {
	open := map[string]Breaker{}
	for _, driver := range b.seen.Drivers {
		if b.awaitsReconnects(driver) {
			continue
		}

		breaker := b.timeFirstTrial(driver, b.ledger.Breakers[driver])
		breaker = breaker.next(b.seen.Now, b.limits.Cooldown, b.domainOf(driver), b.trialsUnderWay(driver))
		if breaker.Open {
			open[driver] = b.timeFirstTrial(driver, breaker) // it may have opened just now
		}
	}
	b.ledger.Breakers = open
}

// awaitsReconnects reports whether only reconnecting kubelets take a closed breaker over its limit. The moves wait for
// them, but the breaker does not open, since it would stay open for a minute after they are back.
func (b *Budget) awaitsReconnects(driver string) bool {
	if len(b.seen.Reconnecting) == 0 || b.ledger.Breakers[driver].Open {
		return false
	}

	all := b.domainOf(driver)
	others := all
	others.Count = all.Without(b.seen.Reconnecting)
	return all.exceedsLimit() && !others.exceedsLimit()
}

// timeFirstTrial sets the end of an open breaker's first pause, by what fails now.
func (b *Budget) timeFirstTrial(driver string, breaker Breaker) Breaker {
	if !b.limits.EarlyTrial || breaker.State() != Open || breaker.Failures > 0 {
		return breaker
	}

	// A pod that gets errors is down already, and its trial is an eviction. Any other trial may end in a fence.
	pause := b.limits.Cooldown
	onlyErrors := len(b.seen.Lost[driver]) > 0 && len(b.seen.Down) == 0 && !b.seen.Hanging.Has(driver)

	// The breaker may still be open from a mass failure that has ended. That time does not count for these errors.
	if onlyErrors && !breaker.Calm.IsZero() && b.domainOf(driver).exceedsLimit() {
		breaker.Since = b.seen.Now
	}

	if onlyErrors && breaker.Calm.IsZero() {
		pause = min(pause, EarlyTrialAfter)
	}

	breaker.Until = breaker.Since.Add(pause)
	return breaker
}

// Strictest returns the circuit breaker that allows the fewest moves.
func (l Ledger) Strictest() (strictest Breaker) {
	for _, driver := range slices.Sorted(maps.Keys(l.Breakers)) {
		if breaker := l.Breakers[driver]; !strictest.Open || breaker.Trials < strictest.Trials {
			strictest = breaker
		}
	}
	return strictest
}

// IsClosed reports whether all circuit breakers are.
func (b *Budget) IsClosed() bool { return len(b.ledger.Breakers) == 0 }

// breakersOf returns the drivers whose circuit breakers a move must pass. The pods of a machine that is off are exempt:
// whatever else fails, they have nothing to lose.
func (b *Budget) breakersOf(r Request) []string {
	if b.seen.StateOf(r.Node).IsStopped() {
		return nil
	}
	return b.driversOf(r.Volumes)
}

// IsClosedFor reports whether a move would neither wait for a circuit breaker nor be a trial.
func (b *Budget) IsClosedFor(r Request) bool {
	return !slices.ContainsFunc(b.breakersOf(r), func(driver string) bool { return b.ledger.Breakers[driver].Open })
}

func (b *Budget) needsTrial(r Request) bool {
	return slices.ContainsFunc(b.breakersOf(r), func(driver string) bool { return b.ledger.Breakers[driver].State() == HalfOpen })
}

// AwaitsFirstSuccess reports whether a move would be a trial, and no trial has shown yet that a move helps.
func (b *Budget) AwaitsFirstSuccess(r Request) bool {
	return slices.ContainsFunc(b.breakersOf(r), func(driver string) bool { return b.ledger.Breakers[driver].Trials == 1 })
}

// CheckBreaker makes a move wait while too many nodes fail, or are about to. It stops a granted move too.
func (b *Budget) CheckBreaker(r Request) (findings move.Findings) {
	for _, driver := range b.breakersOf(r) {
		findings = findings.With(b.checkBreakerOf(driver, r))
	}
	return findings
}

func (b *Budget) checkBreakerOf(driver string, r Request) move.Findings {
	breaker := b.ledger.Breakers[driver]
	// Nodes that still answer have probably lost only the API server, and their pods work. So they get no trial until
	// more than half of the nodes work. One that has only just returned still counts as failing.
	if breaker.Open && b.seen.StateOf(r.Node).ShowsLife && b.domainWith(nil).lacksMajorityWith(b.seen.JustReturned) {
		return move.Findings{{
			Reason: move.BreakerOpen, Remedy: "check the kubelets of these nodes, their certificates, and their connection to the API server",
			Detail: b.describeMassFailure(driver) + ". The machine of node " + r.Node + " still answers, so its pods are not moved until more than half of the nodes have worked for a minute",
		}}
	}

	switch breaker.State() {
	case Open:
		if !breaker.Calm.IsZero() && !b.domainOf(driver).HasLostVolumes {
			return b.awaitReturns(driver)
		}
		return move.Findings{{Reason: move.BreakerOpen, Until: breaker.Until, Detail: fmt.Sprintf(
			"%s. At %s one pod is moved as a trial, and the others follow if it runs", b.describeMassFailure(driver), text.Time(breaker.Until))}}
	case HalfOpen:
		// Only as many pods move as there are trials, in case the storage fails on every node.
		if !b.isTrial(r) && b.trialsUnderWay(driver) >= breaker.Trials {
			return move.Findings{{Reason: move.BreakerHalfOpen, Detail: b.describeMassFailure(driver) + ". Other pods are being moved as a trial, and this one follows if they run"}}
		}
	case Closed:
		return b.checkUnconfirmed(driver)
	}
	return nil
}

// CheckMassFailure is CheckBreaker for a step that cannot be a trial. It waits only for the mass failure to end.
func (b *Budget) CheckMassFailure(r Request) (findings move.Findings) {
	for _, driver := range b.breakersOf(r) {
		switch breaker := b.ledger.Breakers[driver]; {
		case !breaker.Open, hasLasted(breaker.Calm, b.seen.Now, b.timeToReturn()):
			findings = findings.With(b.checkUnconfirmed(driver))
		case breaker.Calm.IsZero():
			// A power-off cannot be a trial: it would end all pods of a machine that may be sound.
			findings = findings.With(move.Findings{{Reason: move.BreakerOpen, Detail: b.describeMassFailure(driver) + ". No machine is switched off until that has ended"}})
		default:
			findings = findings.With(b.awaitReturns(driver))
		}
	}
	return findings
}

func (b *Budget) timeToReturn() time.Duration { return min(b.limits.Cooldown, ReturnWithin) }

func (b *Budget) awaitReturns(driver string) move.Findings {
	until := b.ledger.Breakers[driver].Calm.Add(b.timeToReturn())
	return move.Findings{{Reason: move.BreakerOpen, Until: until, Detail: fmt.Sprintf(
		"%s. The last nodes have until %s to come back like the others", b.describeMassFailure(driver), text.Time(until))}}
}

func (b *Budget) checkUnconfirmed(driver string) move.Findings {
	// If those kubelets do not come back, this is a mass failure after all.
	if b.awaitsReconnects(driver) {
		return move.Findings{{Reason: move.StormSuspected, Detail: fmt.Sprintf(
			"the kubelets of %s have stopped reporting too, and may have used the API server of the dead machine; they have time to reconnect", text.Names(b.seen.Reconnecting))}}
	}

	d := b.domainOf(driver)
	more := slices.DeleteFunc(union(b.seen.Unconfirmed[driver], b.seen.Unconfirmed[AllDrivers]), d.has)
	d.Failing = union(d.Failing, more)
	if len(more) == 0 {
		return nil
	}

	// The reports of one outage are confirmed one after the other, and the first node's pods must not move meanwhile.
	if !d.exceedsLimit() {
		if d.Limit == NoLimit || !b.seen.StorageMayBeDown.Has(driver) {
			return nil
		}
		return move.Findings{{Reason: move.StormSuspected, Detail: fmt.Sprintf(
			"volumes may be inaccessible from %s as well, which is not confirmed or may be a passing stall; that storage is not known to work on any other node", text.Names(more))}}
	}
	return move.Findings{{Reason: move.StormSuspected, Detail: fmt.Sprintf(
		"volumes may be inaccessible from %s as well, which is not confirmed or may be a passing stall; together that would be more nodes than may fail (%d)", text.Names(more), d.Limit)}}
}

func (b *Budget) describeMassFailure(driver string) string {
	d := b.domainOf(driver)
	if d.StorageIsDown && len(d.Failing) <= d.Limit {
		return fmt.Sprintf("the nodes %s have lost volumes of driver %s, and that storage is not known to work on any other node", text.Names(b.seen.Lost[driver]), driver)
	}
	return fmt.Sprintf("too many nodes failed at once, at %s. Of %d nodes with a covered driver %d fail now (%s), and %d may (--max-failing-nodes=%s)",
		text.Time(b.ledger.Breakers[driver].Since), d.Nodes, len(d.Failing), text.Names(d.Failing), d.Limit, b.limits.MaxFailingNodes.String()) + d.describeSilent()
}

// FailingStorage describes each circuit breaker that is not closed while volumes of its driver are lost. One finding
// explains all pods of the driver that are down, whether they wait or are being moved as a trial.
func (b *Budget) FailingStorage() map[string]move.Finding {
	byDriver := map[string]move.Finding{}
	for driver, breaker := range b.ledger.Breakers {
		lost := b.seen.Lost[driver]
		if len(lost) == 0 {
			continue
		}

		f := move.Finding{
			Reason: move.BreakerHalfOpen,
			Detail: fmt.Sprintf("volumes of driver %s have failed on too many nodes at once, and still fail on %s. "+
				"Pods are moved only as trials, and the others follow if a trial runs", driver, text.Names(lost)),
			Remedy: "check the storage system, and the network between it and the nodes",
		}
		if b.domainOf(driver).StorageIsDown {
			f.Detail += ". That storage is not known to work on any other node"
		}
		if breaker.State() == Open {
			f.Reason = move.BreakerOpen
			f.Until = breaker.Until
		}
		byDriver[driver] = f
	}
	return byDriver
}

// Deadline is when a circuit breaker may change without a change in the cluster, or zero.
func (b *Budget) Deadline() (at time.Time) {
	for _, breaker := range b.ledger.Breakers {
		for _, due := range []time.Time{breaker.Until, breaker.Calm.Add(b.timeToReturn()), breaker.Calm.Add(b.limits.Cooldown)} {
			if due.After(b.seen.Now) {
				at = move.Earlier(at, due)
			}
		}
	}
	for _, t := range b.ledger.Trials {
		at = move.Earlier(at, b.seen.Now.Add(t.pollInterval()))
	}
	return at
}
