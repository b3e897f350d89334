package budget

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A circuit breaker stops the moves while too many nodes fail, because the cause is then probably not in the nodes.
// A node that is down counts for all volumes, and a lost path only for those of its StorageClass. So a move passes the
// breaker of its class while that is open, and otherwise that of its driver's nodes.
//
// A Domain is the tally that a breaker judges: the nodes, those that fail, and how many may. Breaker.Calm is the time
// since which that tally has been within its limit again.

// Domain returns the failures of all circuits together, for display.
func (b *Budget) Domain() Domain {
	all := b.domainOf(anyDriver)
	for storage := range b.seen.Paths {
		all.Failing = union(all.Failing, b.domainOf(PathsTo(storage)).Lost)
	}
	return all
}

// mayFailWith reports whether one failure may hit a circuit and a storage. That of nodes hits all servers.
func (c Circuit) mayFailWith(storage move.Storage) bool {
	if !c.HasPaths {
		return c.Driver == storage.Driver
	}
	return c.MayBeOneSystemWith(storage)
}

// anyDriver stands for the nodes of each driver, since all drivers count the same nodes.
var anyDriver = NodesOf("any")

// IsMassFailure reports whether too many nodes are down, or were until lately.
func (b *Budget) IsMassFailure() bool {
	return slices.ContainsFunc(b.seen.Drivers, func(driver string) bool { return b.ledger.Breakers[NodesOf(driver)].Open })
}

func (b *Budget) advanceBreakers() {
	circuits := sets.KeySet(b.ledger.Breakers)
	for _, driver := range b.seen.Drivers {
		circuits.Insert(NodesOf(driver))
	}
	for storage, paths := range b.seen.Paths {
		if len(paths.Lost) > 0 {
			circuits.Insert(PathsTo(storage))
		}
	}

	open := map[Circuit]Breaker{}
	for circuit := range circuits {
		if breaker := b.advance(circuit); breaker.Open {
			open[circuit] = breaker
		}
	}
	b.ledger.Breakers = open
	b.advanceMachines()
}

// advance returns the next state of a circuit's breaker.
func (b *Budget) advance(circuit Circuit) Breaker {
	breaker := b.ledger.Breakers[circuit]
	d := b.domainOf(circuit)
	if !breaker.Open && b.awaitsReconnects(circuit) {
		return breaker
	}

	// Paths that are lost during a mass failure of the nodes do not begin its pause again.
	if !breaker.Open && d.exceedsLimit() {
		breaker = b.ledger.Breakers[NodesOf(circuit.Driver)]
	}

	breaker = b.timeFirstTrial(circuit, d, breaker)
	breaker = breaker.next(b.seen.Now, b.limits.Cooldown, d, b.trialsUnderWay(circuit))
	return b.timeFirstTrial(circuit, d, breaker) // it may have opened just now
}

// awaitsReconnects reports whether only reconnecting kubelets take a circuit over its limit. The moves wait for them, but
// a closed breaker does not open, since it would stay open for a minute after they are back.
func (b *Budget) awaitsReconnects(circuit Circuit) bool {
	if len(b.seen.Reconnecting) == 0 {
		return false
	}

	all := b.domainOf(circuit)
	others := all
	others.Count = all.without(b.seen.Reconnecting)
	return all.exceedsLimit() && !others.exceedsLimit()
}

// timeFirstTrial sets the end of an open breaker's first pause, by what fails now.
func (b *Budget) timeFirstTrial(circuit Circuit, d Domain, breaker Breaker) Breaker {
	if !b.limits.EarlyTrial || breaker.State() != status.BreakerOpen || breaker.Failures > 0 {
		return breaker
	}

	// A pod that gets errors is down already, and its trial is an eviction. Any other trial may end in a fence.
	pause := b.limits.Cooldown
	onlyErrors := len(d.Lost) > 0 && len(b.seen.NodesWithDriver.Failing) == 0 && !b.pathsOf(circuit).Hangs

	// The breaker may still be open from a mass failure that has ended. That time does not count for these errors.
	if onlyErrors && !breaker.Calm.IsZero() && d.exceedsLimit() {
		breaker.Since = b.seen.Now
	}

	if onlyErrors && breaker.Calm.IsZero() {
		pause = min(pause, EarlyTrialAfter)
	}

	breaker.Until = breaker.Since.Add(pause)
	return breaker
}

// Strictest returns the circuit breaker that allows the fewest moves.
func (l Ledger) Strictest() Breaker {
	if len(l.Breakers) == 0 {
		return Breaker{}
	}
	return slices.MinFunc(slices.Collect(maps.Values(l.Breakers)), func(a, b Breaker) int {
		return cmp.Or(cmp.Compare(a.Trials, b.Trials), b.Until.Compare(a.Until), a.Since.Compare(b.Since), cmp.Compare(b.Failures, a.Failures), a.Calm.Compare(b.Calm))
	})
}

// CircuitOf returns the circuit whose breaker decides about the volumes of a storage.
func (l Ledger) CircuitOf(storage move.Storage) Circuit {
	if l.Breakers[PathsTo(storage)].Open {
		return PathsTo(storage)
	}
	return NodesOf(storage.Driver)
}

// IsClosed reports whether all circuit breakers are.
func (b *Budget) IsClosed() bool { return len(b.ledger.Breakers) == 0 }

func (b *Budget) storagesOf(volumes []volume.Handle) (storages []move.Storage) {
	for _, handle := range volumes {
		if storage := b.seen.StorageOf(handle); !slices.Contains(storages, storage) {
			storages = append(storages, storage)
		}
	}
	return storages
}

// limitedStorages returns the storages whose circuit breakers a move must pass. The pods of a machine that is off are
// exempt: whatever else fails, they have nothing to lose.
func (b *Budget) limitedStorages(r Request) []move.Storage {
	if b.seen.StateOf(r.Node).IsStopped() {
		return nil
	}
	return b.storagesOf(r.Volumes)
}

// hasBreaker reports whether a move must pass a circuit breaker that matches.
func (b *Budget) hasBreaker(r Request, matches func(Breaker) bool) bool {
	return slices.ContainsFunc(b.limitedStorages(r), func(storage move.Storage) bool {
		return matches(b.ledger.Breakers[b.ledger.CircuitOf(storage)])
	})
}

// IsClosedFor reports whether a move would neither wait for a circuit breaker nor be a trial.
func (b *Budget) IsClosedFor(r Request) bool {
	return !b.hasBreaker(r, func(breaker Breaker) bool { return breaker.Open })
}

func (b *Budget) needsTrial(r Request) bool {
	return b.hasBreaker(r, func(breaker Breaker) bool { return breaker.State() == status.BreakerHalfOpen })
}

// AwaitsFirstSuccess reports whether a move would be a trial, and no trial has shown yet that a move helps.
func (b *Budget) AwaitsFirstSuccess(r Request) bool {
	return b.hasBreaker(r, func(breaker Breaker) bool { return breaker.Trials == 1 })
}

// CheckBreaker makes a move wait while too many nodes fail, or are about to. It stops a granted move too.
func (b *Budget) CheckBreaker(r Request) (findings move.Findings) {
	for _, storage := range b.limitedStorages(r) {
		findings = findings.With(b.checkBreakerOf(storage, r))
	}
	return findings
}

func (b *Budget) checkBreakerOf(storage move.Storage, r Request) move.Findings {
	circuit := b.ledger.CircuitOf(storage)
	breaker := b.ledger.Breakers[circuit]
	// Nodes that still answer have probably lost only the API server, and their pods work. So they get no trial until
	// more than half of the nodes work. One that has only just returned still counts as failing.
	if breaker.Open && b.seen.StateOf(r.Node).ShowsLife && b.seen.NodesWithDriver.lacksMajorityWith(b.seen.JustReturned) {
		return move.Findings{{
			Reason: move.BreakerOpen, Remedy: "check the kubelets of these nodes, their certificates, and their connection to the API server",
			Detail: b.describeMassFailure(circuit) + ". The machine of node " + r.Node + " still answers, so its pods are not moved until more than half of the nodes have worked for a minute",
		}}
	}

	switch breaker.State() {
	case status.BreakerOpen:
		if !breaker.Calm.IsZero() && len(b.domainOf(circuit).Lost) == 0 {
			return b.awaitReturns(circuit)
		}
		return move.Findings{{Reason: move.BreakerOpen, Until: breaker.Until, Detail: fmt.Sprintf(
			"%s. At %s one pod is moved as a trial, and the others follow if it runs", b.describeMassFailure(circuit), text.Time(breaker.Until))}}
	case status.BreakerHalfOpen:
		// Only as many pods move as there are trials, in case the storage fails on every node.
		if !b.isTrial(r) && !b.hasRoomForTrial(circuit) {
			return move.Findings{{Reason: move.BreakerHalfOpen, Detail: b.describeMassFailure(circuit) + ". Other pods are being moved as a trial, and this one follows if they run"}}
		}
	case status.BreakerClosed:
		return b.checkUnconfirmed(PathsTo(storage))
	}
	return nil
}

// CheckMassFailure is CheckBreaker for a step that cannot be a trial. It waits only for the mass failure to end.
func (b *Budget) CheckMassFailure(r Request) (findings move.Findings) {
	for _, storage := range b.limitedStorages(r) {
		circuit := b.ledger.CircuitOf(storage)
		switch breaker := b.ledger.Breakers[circuit]; {
		case !breaker.Open, hasLasted(breaker.Calm, b.seen.Now, b.timeToReturn()):
			findings = findings.With(b.checkUnconfirmed(PathsTo(storage)))
		case breaker.Calm.IsZero():
			// A power-off cannot be a trial: it would end all pods of a machine that may be sound.
			findings = findings.With(move.Findings{{Reason: move.BreakerOpen, Detail: b.describeMassFailure(circuit) + ". No machine is switched off until that has ended"}})
		default:
			findings = findings.With(b.awaitReturns(circuit))
		}
	}
	return findings
}

func (b *Budget) timeToReturn() time.Duration { return min(b.limits.Cooldown, nodestate.ReturnWithin) }

func (b *Budget) awaitReturns(circuit Circuit) move.Findings {
	until := b.ledger.Breakers[circuit].Calm.Add(b.timeToReturn())
	return move.Findings{{Reason: move.BreakerOpen, Until: until, Detail: fmt.Sprintf(
		"%s. The last nodes have until %s to come back like the others", b.describeMassFailure(circuit), text.Time(until))}}
}

func (b *Budget) findUnconfirmed(circuit Circuit) move.Findings {
	// If those kubelets do not come back, this is a mass failure after all.
	if b.awaitsReconnects(circuit) {
		return move.Findings{{Reason: move.StormSuspected, Detail: fmt.Sprintf(
			"the kubelets of %s have stopped reporting too, and may have used the API server of the dead machine; they have time to reconnect", text.Names(b.seen.Reconnecting))}}
	}

	paths := b.pathsOf(circuit)
	more := slices.DeleteFunc(union(paths.Unconfirmed, b.seen.Unconfirmed), func(node string) bool {
		return contains(b.seen.NodesWithDriver.Failing, node) || contains(paths.Lost, node)
	})
	if len(more) == 0 {
		return nil
	}

	// The reports of one outage are confirmed one after the other, and the first node's pods must not move meanwhile.
	d := b.domainWith(circuit, more)
	if !d.exceedsLimit() {
		if d.Limit == NoLimit || !paths.MayBeDown {
			return nil
		}
		return move.Findings{{Reason: move.StormSuspected, Detail: fmt.Sprintf(
			"volumes may be inaccessible from %s as well, which is not confirmed or may be a passing stall; that storage is not known to work on any other node", text.Names(more))}}
	}
	return move.Findings{{Reason: move.StormSuspected, Detail: fmt.Sprintf(
		"volumes may be inaccessible from %s as well, which is not confirmed or may be a passing stall; together that would be more nodes than may fail (%d)", text.Names(more), d.Limit)}}
}

func (b *Budget) wordMassFailure(circuit Circuit) string {
	d := b.domainOf(circuit)
	if d.StorageIsDown && len(d.Failing) <= d.Limit {
		return fmt.Sprintf("the nodes %s have lost %s, and that storage is not known to work on any other node", text.Names(d.Lost), b.describeVolumes(circuit))
	}
	return fmt.Sprintf("too many nodes failed at once, at %s. Of %d nodes with a covered driver %d fail now (%s), and %d may (--max-failing-nodes=%s)",
		text.Time(b.ledger.Breakers[circuit].Since), d.Nodes, len(d.Failing), text.Names(d.Failing), d.Limit, b.limits.MaxFailingNodes.String()) + d.describeSilent()
}

func (b *Budget) describeVolumes(circuit Circuit) string {
	volumes := "volumes of driver " + circuit.Driver
	if circuit.Server != "" {
		volumes = "volumes of NFS server " + circuit.Server
	}
	if classes := b.pathsOf(circuit).Classes; len(classes) > 0 {
		volumes += " (StorageClass " + text.Names(classes) + ")"
	}
	return volumes
}

// FailingStorage describes each circuit breaker that is not closed while volumes of its storage are lost. One finding
// explains all pods of that storage that are down, whether they wait or are being moved as a trial.
func (b *Budget) FailingStorage() map[move.Storage]move.Finding {
	failing := map[move.Storage]move.Finding{}
	for circuit, breaker := range b.ledger.Breakers {
		lost := b.pathsOf(circuit).Lost
		if len(lost) == 0 {
			continue
		}

		f := move.Finding{
			Reason: move.BreakerHalfOpen,
			Detail: fmt.Sprintf("%s have failed on too many nodes at once, and still fail on %s. "+
				"Pods are moved only as trials, and the others follow if a trial runs", b.describeVolumes(circuit), text.Names(lost)),
			Remedy: "check the storage system, and the network between it and the nodes",
		}
		if b.domainOf(circuit).StorageIsDown {
			f.Detail += ". That storage is not known to work on any other node"
		}
		if breaker.State() == status.BreakerOpen {
			f.Reason = move.BreakerOpen
			f.Until = breaker.Until
		}
		failing[circuit.Storage] = f
	}
	return failing
}

// Deadline is when a circuit breaker may change without a change in the cluster, or zero.
func (b *Budget) Deadline() (at time.Time) {
	times := []time.Time{b.ledger.Machines.Calm.Add(nodestate.ReturnWithin)}
	for _, breaker := range b.ledger.Breakers {
		times = append(times, breaker.Until, breaker.Calm.Add(b.timeToReturn()), breaker.Calm.Add(b.limits.Cooldown))
	}
	for _, t := range b.ledger.Trials {
		times = append(times, b.seen.Now.Add(t.pollInterval()))
	}

	for _, due := range times {
		if due.After(b.seen.Now) {
			at = move.Earlier(at, due)
		}
	}
	return at
}
