package nodestate

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A late Lease alone does not show whether a machine has died or has only lost the API server. This file adds two
// signals: a probe of the kubelet's port, and the machine's power device. They decide two things (ADR 49):
//   - whether the node counts as failed before Kubernetes sets its Ready condition to Unknown;
//   - which limit applies. Silent nodes, whose ports do not answer, can have a higher limit on how many may fail at
//     once.
//
// Neither signal shows that the node has stopped writing. Only a fence does.

// silentFor is how long a port must be silent before that counts as more than a few lost packets.
const silentFor = 10 * time.Second

// isLate reports whether a renewal is missing. A kubelet renews after a quarter of the Lease's duration, plus 4%.
func (s observation) isLate(now time.Time) bool { return now.Sub(s.at) >= s.lateAfter }

// node returns the cached Node, or nil.
func (l *Leases) node(name string) *v1.Node {
	if l.cfg.Nodes == nil {
		return nil
	}
	node, _ := l.cfg.Nodes.Get(name) // nil if it is missing
	return node
}

// isKnownOff reports whether a taint says that a node's machine is off, so that it is not expected to answer.
func (l *Leases) isKnownOff(name string) bool { return Reported(l.node(name)).OffTaint != "" }

// isFiltered reports whether a firewall seems to drop the probes: the node has renewed its Lease since its port stopped
// answering.
func (l *Leases) isFiltered(name string) bool {
	missedSince := l.ports[name].missedSince
	return !missedSince.IsZero() && l.seen[name].at.After(missedSince)
}

// evaluatePorts sorts the nodes whose kubelet ports do not answer by what that shows. It also returns those among them
// that may count as failed before their Ready conditions are Unknown.
func (l *Leases) evaluatePorts(now time.Time) (e volume.NodeEvidence, mayFailEarly sets.Set[string]) {
	// cutOff are the nodes for whose lack of an answer no firewall accounts.
	var cutOff []string
	anyLate := false
	for _, name := range l.listUnanswered() {
		seen := l.seen[name]
		filtered := l.isFiltered(name)
		late := seen.isLate(now)
		anyLate = anyLate || late

		// A node that renews its Lease works, so it is a firewall that drops the probes. But if its machine has been read
		// as off since, that renewal was its last, and has only arrived late.
		if filtered && !late && !seen.readsOff {
			e.Filtered = append(e.Filtered, name)
			continue
		}

		// The Leases of a rack that loses power become late one by one, within ten seconds. So a node is listed even if
		// its own is not late yet, and the limits see the whole rack.
		e.Unanswered = append(e.Unanswered, name)
		if seen.readsOff {
			e.ReadsOff = append(e.ReadsOff, name)
		}
		if seen.deviceChecked {
			e.DeviceChecked = append(e.DeviceChecked, name)
		}

		// The port of a node behind a firewall never answers, whether its machine runs or not. If that counted as silence,
		// one late renewal could get a working node fenced.
		if !filtered {
			cutOff = append(cutOff, name)
		}
	}

	// While no Lease is late, a port that does not answer shows nothing. A power device that reads off still does.
	if !anyLate {
		e.Unanswered = slices.Clone(e.ReadsOff)
		return e, nil
	}

	// Unless most nodes answer, it may be this process that is cut off.
	if !l.majorityAnswers(now) {
		return e, nil
	}

	// Only a silent node gets the higher limit. A port that has answered after the Lease was late (a refused connection
	// counts) shows that the kubelet failed first. That may have a common cause, even if the machine is stopped later.
	for _, name := range cutOff {
		if !l.seen[name].answered {
			e.Silent = append(e.Silent, name)
		}
	}
	return e, sets.New(cutOff...)
}

// listUnanswered returns the nodes whose ports have missed their probes, sorted.
func (l *Leases) listUnanswered() (names []string) {
	for name, p := range l.ports {
		if !p.answers() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// majorityAnswers reports whether most nodes renew their Leases and answer the probe. If not, it may be this
// process that is cut off.
func (l *Leases) majorityAnswers(now time.Time) bool {
	sample, renewing := l.witnesses(now)
	answering := 0
	all := 0
	for _, name := range sample {
		if l.ports[name].answers() {
			answering++
		}
	}

	for name := range l.seen {
		if !l.isKnownOff(name) {
			all++
		}
	}

	if len(sample) == 0 {
		return false
	}

	// Only a sample of the renewing nodes is probed, so its share of answers stands for them all.
	reachable := float64(renewing*answering) / float64(len(sample))
	return reachable > float64(all)/2
}

// Evidence returns what FindOverdue has last found. Its lists are read-only.
func (l *Leases) Evidence() volume.NodeEvidence {
	l.mu.Lock()
	defer l.mu.Unlock()

	evidence := l.evidence
	evidence.SinceStandby = l.standby.keptObservations
	return evidence
}

// NoteReadsOff records whether the node's power device, such as its BMC, reports the machine as off. The device must be
// verified to belong to this node. The answer is dropped if the Lease has been renewed since renewTime.
func (l *Leases) NoteReadsOff(name string, renewTime time.Time, off bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if seen, known := l.seen[name]; known && seen.renewTime.Equal(renewTime) {
		seen.readsOff = off
		l.record(name, seen)
	}
	l.signalEvidence()
}

// NoteDeviceChecked records that this process has checked the node's power devices, and has read them after that.
func (l *Leases) NoteDeviceChecked(name string, renewTime time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if seen, known := l.seen[name]; known && seen.renewTime.Equal(renewTime) {
		seen.deviceChecked = true
		l.record(name, seen)
	}
	l.signalEvidence()
}

// seemsOff reports whether a power device has read the machine as off. If another ha-sidecar has read that, its
// out-of-service taint names the node's current boot.
func (l *Leases) seemsOff(name string, now time.Time) bool {
	seen := l.seen[name]

	// A machine that answers is on, whatever a device has read. A port that was never probed has not answered.
	if l.ports[name].answers() {
		return false
	}

	if seen.readsOff || !seen.isLate(now) {
		return seen.readsOff
	}

	node := l.node(name)
	return node != nil && slices.Contains(FencedBoots(node), node.Status.NodeInfo.BootID)
}

func (l *Leases) isLateAndSilent(name string, now time.Time) bool {
	return l.seen[name].isLate(now) && l.mayFailEarly.Has(name)
}

// earlyEvidence is the reason why a node may count as failed while Kubernetes still reports it as Ready.
type earlyEvidence int

const (
	noEvidence earlyEvidence = iota
	// leaseAlone means that the probe is of no use. Confirm then waits for the whole grace period, during which the API
	// server must have been available.
	leaseAlone
	// machineGone means that the machine reads as off, or its port is silent. An outage of the API server causes neither.
	machineGone
)

// earlyEvidenceOf returns the evidence on which Confirm may declare a node failed before Kubernetes does.
func (l *Leases) earlyEvidenceOf(name string, now time.Time) earlyEvidence {
	l.mu.Lock()
	defer l.mu.Unlock()

	seen := l.seen[name]
	p := l.ports[name]
	switch {
	case seen.reportedAgain: // the kubelet has written its Ready condition since this renewal, so it runs
		return noEvidence
	case l.seemsOff(name, now):
		return machineGone
	case l.cfg.Silence == 0:
		return noEvidence
	case seen.renewTime.IsZero(): // a kubelet that has only just registered has no Lease either
		return noEvidence
	case l.hasBeenSilent(name, now):
		return machineGone
	}

	// Behind a firewall, a kubelet that restarts looks like a machine that is gone.
	if l.isFiltered(name) {
		return noEvidence
	}

	// One of two nodes is no majority, so the other never counts as silent.
	lacksWitnesses := len(l.seen) <= 2 && !p.answers()
	probeIsUseless := p.probedAt.IsZero() || lacksWitnesses

	// A late Lease is then all that is known, and a kubelet that restarts causes one too. With RequireSilence that is not
	// enough to fence the node, which fails only once its Ready condition is Unknown.
	if probeIsUseless && !l.cfg.RequireSilence {
		return leaseAlone
	}
	return noEvidence
}

// LastReport is when the Ready condition was last written, by another machine's clock. It serves only to see a change.
func LastReport(node *v1.Node) time.Time {
	for _, c := range node.Status.Conditions {
		if c.Type == v1.NodeReady {
			return slices.MaxFunc([]time.Time{c.LastHeartbeatTime.Time, c.LastTransitionTime.Time}, time.Time.Compare)
		}
	}
	return time.Time{}
}
