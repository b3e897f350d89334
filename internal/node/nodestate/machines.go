package nodestate

import (
	"slices"
	"sync"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// findMachines returns the value of volume.NodeEvidence.Machines.
func (l *Leases) findMachines(now time.Time) (machines map[string]volume.Machine) {
	isFirewall := sync.OnceValue(func() bool { return l.allWitnessesRefuse(now) })
	for name, seen := range l.seen {
		if !seen.answered && !seen.wasSilent {
			continue
		}

		// A few lost packets do not make a machine silent. The pods of a silent machine are left to Kubernetes' eviction
		// (internal/controller/toleration). If they still ran, their successors would write the same shares beside them.
		p := l.ports[name]
		answers := seen.answered && p.silentTime() < silentFor && !l.seemsOff(name, now)
		if !p.refusedSince.IsZero() && isFirewall() {
			answers = false
		}

		if machines == nil {
			machines = map[string]volume.Machine{}
		}

		// A process that has not seen the last renewal does not know what came after it.
		wasSilent := seen.wasSilent || !seen.renewed
		machine := volume.Machine{Answers: answers, WasSilent: wasSilent, Rebooted: seen.wasGone && p.refuses()}

		// Only a renewal beside the silence would have shown a firewall.
		if seen.wasGone && seen.renewed && !l.isFiltered(name) {
			machine.SilentSince = p.missedSince
		}
		machines[name] = machine
	}
	return machines
}

// reachesOthers reports whether the silence of a port is due to its machine. One of two nodes has no majority to ask.
func (l *Leases) reachesOthers(now time.Time) bool { return len(l.seen) <= 2 || l.majorityAnswers(now) }

// allWitnessesRefuse reports whether the ports of the nodes that renew their Leases refuse connections too. It is then a
// firewall that refuses, and it would also refuse for a dead machine.
func (l *Leases) allWitnessesRefuse(now time.Time) bool {
	sample, _ := l.witnesses(now)
	accepts := func(name string) bool { return l.ports[name].refusedSince.IsZero() }
	return len(sample) > 0 && !slices.ContainsFunc(sample, accepts)
}
