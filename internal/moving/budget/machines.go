package budget

import (
	"fmt"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// A power-off ends all pods of a machine, so the limit on it counts all nodes, and not only those with a driver.

func (b *Budget) advanceMachines() {
	if b.ledger.Machines.Open || !b.awaitsReconnects(machines) {
		b.ledger.Machines = b.ledger.Machines.withoutTrials(b.seen.Now, b.domainOf(machines))
	}
}

// CheckMachines keeps a machine on during a mass failure, and for a minute after it.
func (b *Budget) CheckMachines(r Request) move.Findings {
	if len(b.CheckMassFailure(r)) > 0 {
		return nil // it is the same mass failure, and that finding says so already
	}
	if d := b.domainOf(machines); d.exceedsLimit() {
		return move.KeepsMachineOn(r.Node, b.describeExcess(d))
	}

	// After an outage of the network or the API server, the last node to come back would otherwise be switched off.
	if b.ledger.Machines.Open {
		return move.KeepsMachineOn(r.Node, "too many nodes failed until less than a minute ago, and it may come back like the others")
	}
	return nil
}

// CheckSeries keeps a cause that no reboot cures, such as expiring certificates, from taking one machine after another.
// It counts each machine that is not back from a power-off as failing, however long ago that was.
func (b *Budget) CheckSeries(r Request, isNotBack func(node string) bool) move.Findings {
	// A NotReady node without pods no longer counts as failing. It counts again if it failed with this node and still
	// runs, because both may have an expired certificate.
	hasSameFault := func(node string) bool {
		apart := b.seen.DownSince[node].Sub(b.seen.DownSince[r.Node]).Abs()
		return len(r.Volumes) > 0 && b.seen.StateOf(node).ShowsLife && apart <= Together
	}

	count := b.domainOf(machines).including(func(node string) bool { return node == r.Node || isNotBack(node) || hasSameFault(node) })
	if d := b.judge(machines, count); d.exceedsLimit() {
		return move.KeepsMachineOn(r.Node, b.describeExcess(d)+"; find what "+text.Names(d.Failing)+" have in common, or cordon a node that will not come back")
	}
	return nil
}

func (b *Budget) describeExcess(d Domain) string {
	return fmt.Sprintf("%d of %d nodes fail or are not back from a power fence, and %d may (--max-failing-nodes=%s)",
		len(d.Failing), d.Nodes, d.Limit, b.limits.MaxFailingNodes.String()) + d.describeSilent()
}
