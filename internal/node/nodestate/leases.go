package nodestate

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	coordinationlisters "k8s.io/client-go/listers/coordination/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/clock"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// LeaseCache has the Leases of the nodes, as an informer last saw them.
type LeaseCache struct {
	lister coordinationlisters.LeaseNamespaceLister
}

// NewLeaseCache reads the store of an informer that watches kube-node-lease.
func NewLeaseCache(store cache.Indexer) LeaseCache {
	return LeaseCache{coordinationlisters.NewLeaseLister(store).Leases(v1.NamespaceNodeLease)}
}

// RenewTime returns that of a node's Lease, or zero if there is none.
func (c LeaseCache) RenewTime(node string) time.Time {
	lease, _ := c.lister.Get(node) // nil if it is missing
	return renewTimeOf(lease)
}

func renewTimeOf(lease *coordinationv1.Lease) time.Time {
	if lease == nil || lease.Spec.RenewTime == nil {
		return time.Time{}
	}
	return lease.Spec.RenewTime.Time
}

// DefaultGrace is the default of Config.Grace.
const DefaultGrace = 20 * time.Second

// Config of Leases.
type Config struct {
	Client kubernetes.Interface
	Cache  LeaseCache
	Clock  clock.WithTicker
	// Grace is how long after its last renewal a node's Lease counts as expired, at the earliest.
	Grace time.Duration
	// ReconnectTimeout is how long after Ready has become Unknown a node that shows signs of life does not fail.
	ReconnectTimeout time.Duration
	// Silence is how long a node must be out of reach before it fails, whether or not its Ready condition is Unknown by
	// then. With zero, that condition decides.
	Silence time.Duration
	// ProbePorts connects to the kubelet's port of a node whose Lease is late, to learn whether its machine still runs
	// (ADR 49). Without it, ReconnectTimeout has no effect.
	ProbePorts bool
	// RequireSilence lets only a node whose port is silent fail while it is Ready. Without it, a late Lease also suffices
	// for a node that is not probed, or that is one of two.
	RequireSilence bool
	Nodes          corelisters.NodeLister
}

// Leases follows each node from Up over Overdue to Failed. Only an observed change of renewTime counts, timed
// by the local clock: the first value may be old, and the node's clock may be wrong. It is safe for concurrent use.
type Leases struct {
	cfg    Config
	server availability

	// newEvidence signals the result of a probe or of a power device.
	newEvidence chan struct{}
	// overdue has the sorted names of the nodes whose Leases have expired.
	overdue atomic.Pointer[[]string]

	mu sync.Mutex

	// seen has the last observation of each node's Lease, by the node's name.
	seen map[string]observation
	// sorted has the keys of seen, or is nil once they have changed.
	sorted []string
	// allInTimeUntil is no later than inTimeUntil of any observation. It spares most checks a scan of all nodes.
	allInTimeUntil time.Time

	// ports has the results of the probes of each kubelet's port, by the node's name.
	ports map[string]port

	// evidence is what FindOverdue has last concluded from the Leases and the ports.
	evidence volume.NodeEvidence
	// mayFailEarly has the nodes whose kubelet ports do not answer while most others do, except those behind a firewall.
	mayFailEarly sets.Set[string]
	// others has the times since which every node that does not count as failing has shown that it runs. A node waits to
	// fail until the limits can see all nodes that have stopped with it (others.go).
	others seenSince
	// evidenceStands is true while all nodes renew in time and no probe has ended, so that evidence is still current.
	evidenceStands bool

	// nextProbeAt is when the next probe of a port is due, as long as all nodes renew in time.
	nextProbeAt time.Time
	// shutdowns has the time at which each node was seen to announce its shutdown.
	shutdowns map[string]time.Time
	// failed has the nodes that are confirmed to be down.
	failed map[string]failure
	// reconnectedAt is when a kubelet that had lost a dead machine's API server last came back, or zero.
	reconnectedAt time.Time
	standby       standby
}

// failure is the record of a node that Confirm has found down.
type failure struct {
	// renewTime is the renewTime that the node's Lease had when the node failed.
	renewTime time.Time
	// early is true while the node's Ready condition is not Unknown yet.
	early bool
}

// observation is the latest renewTime of a Lease.
type observation struct {
	// renewTime is zero once the Lease has been deleted.
	renewTime time.Time
	// at is when this process first saw that renewTime, by its own clock.
	at time.Time
	// renewed is true if this process has seen the Lease change. The first renewTime that it sees may be old.
	renewed bool
	// grace is just over half the Lease's duration: a kubelet renews after a quarter, and its request may
	// hang for another.
	grace time.Duration
	// lateAfter is how long after a renewal the next one counts as missing.
	lateAfter time.Duration

	// These three describe the time since that renewal, and the next one resets them.
	portResults
	deviceResults
	failureWait

	// reconnection is the kubelet's last loss of its connection. It outlasts a renewal.
	reconnection reconnection
}

// portResults is what the probes of the kubelet's port have shown while the Lease was late.
type portResults struct {
	// answered is true if the port has answered.
	answered bool
	// wasSilent is true if the port has missed two probes in a row.
	wasSilent bool
	// wasGone is true if that has lasted for silentFor or began with the first probe, while this process reached the other nodes.
	wasGone bool
	// life is the latest sign that the machine runs.
	life life
}

// deviceResults is what the machine's power devices have shown.
type deviceResults struct {
	// readsOff is true if one has read the machine as off.
	readsOff bool
	// deviceChecked is true if this process has checked them, and has read them after that.
	deviceChecked bool
}

// failureWait is how far the node has come towards counting as failed.
type failureWait struct {
	// unknownAt is when this process first saw Ready=Unknown, which starts the reconnect timeout. It is zero before.
	unknownAt time.Time
	// reportedAgain is true if the node had failed, and its kubelet has ended Ready=Unknown before renewing its Lease. The
	// kubelet runs, so that old Lease must not make the node fail again while its Ready condition is not Unknown.
	reportedAgain bool
	// waitingSince is when the node would have failed, had it not waited for the Leases of other nodes to expire too.
	waitingSince time.Time
}

// inTimeUntil returns when the node stops counting as one that renews in time, or zero if it is not known to be one.
func (s observation) inTimeUntil() time.Time {
	if !s.renewed || s.readsOff {
		return time.Time{}
	}
	return s.at.Add(s.lateAfter)
}

// NewLeases knows no node yet. The health monitor feeds it: it calls Sync for each change of a Lease and TrackShutdown for
// each of a Node, calls FindOverdue periodically and on NewEvidence, and runs Probe. Other controllers ask it about nodes.
func NewLeases(cfg Config) *Leases {
	return &Leases{
		cfg: cfg, newEvidence: make(chan struct{}, 1),
		seen: map[string]observation{}, ports: map[string]port{}, failed: map[string]failure{}, shutdowns: map[string]time.Time{},
	}
}

// Probe checks the API server and the kubelets' ports until ctx ends. It reads the Lease with that name, which need
// not exist.
func (l *Leases) Probe(ctx context.Context, lease string) {
	var wg sync.WaitGroup
	if l.cfg.ProbePorts {
		wg.Go(func() { l.probePorts(ctx) })
	}

	l.probeAPIServer(ctx, lease)
	wg.Wait()
}

// NewEvidence signals that FindOverdue may find something new.
func (l *Leases) NewEvidence() <-chan struct{} { return l.newEvidence }

// signalEvidence never blocks: one pending signal stands for all.
func (l *Leases) signalEvidence() {
	select {
	case l.newEvidence <- struct{}{}:
	default:
	}
}

// RenewTime returns the time in a node's cached Lease, which is by that node's clock. It is zero if there is none.
func (l *Leases) RenewTime(node string) time.Time { return l.cfg.Cache.RenewTime(node) }

// Sync records a node's cached Lease, and reports whether it was renewed.
func (l *Leases) Sync(node string, now time.Time) (renewed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sync(node, now)
}

// SyncIfAlive is Sync for a node that has been renewing in time, so that one more renewal changes nothing about it.
// For any other node it does nothing, and returns false.
func (l *Leases) SyncIfAlive(node string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := l.cfg.Clock.Now() // under the lock, so that no reader has found the Lease expired at a later time
	seen := l.seen[node]
	inTime := seen.renewed && now.Sub(seen.at) < l.cfg.Grace
	if _, failed := l.failed[node]; failed || !inTime {
		return false
	}

	l.sync(node, now)
	return true
}

// sync reads the cache under the lock, so that an older Lease never replaces a newer one.
func (l *Leases) sync(node string, now time.Time) (renewed bool) {
	lease, err := l.cfg.Cache.lister.Get(node)
	seen, known := l.seen[node]

	if err != nil && known { // a deleted Lease goes on ageing, so that the limits come to count its node
		seen.renewTime = time.Time{}
		seen.renewed = false
		l.record(node, seen)
	}
	if err != nil || lease.Spec.RenewTime == nil {
		return false
	}

	if !known {
		l.sorted = nil
	}

	renewed = known && !seen.renewTime.Equal(renewTimeOf(lease))
	if renewed {
		l.noteReconnect(node, seen, now)
	}

	isBack := renewed && seen.isLate(now)
	if isBack && !l.isFiltered(node) {
		delete(l.ports, node) // the probes that it missed while it was away do not make it filtered
	}
	if !l.ports[node].answers() && !l.isFiltered(node) { // a probe is due, or this renewal shows the port to be filtered
		l.evidenceStands = false
		l.nextProbeAt = time.Time{}
	}

	if renewed || !known {
		seen = observation{renewTime: renewTimeOf(lease), at: now, renewed: renewed, lateAfter: l.cfg.Grace, reconnection: seen.reconnectionAfterRenewal(now)}
	}
	if seconds := lease.Spec.LeaseDurationSeconds; seconds != nil {
		seen.grace = time.Duration(*seconds) * time.Second * 11 / 20
		seen.lateAfter = time.Duration(*seconds) * time.Second * 3 / 10
	}
	l.record(node, seen)
	return renewed
}

// record is the only writer of an observation, so that allInTimeUntil holds for each.
func (l *Leases) record(node string, seen observation) {
	l.seen[node] = seen

	// A node stops being in time at once if its machine reads off or its Lease is deleted. Without this, areAllInTime would
	// go on answering from its last scan, and FindOverdue would notice the node late.
	if until := seen.inTimeUntil(); until.Before(l.allInTimeUntil) {
		l.allInTimeUntil = until
	}
}

func (l *Leases) lastSeen(node string) (seen observation, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	seen, known = l.seen[node]
	return seen, known
}

// Fresh reports whether a renewal was observed within the grace, so that what the kubelet has reported is current.
func (l *Leases) Fresh(node string, now time.Time) bool {
	seen, _ := l.lastSeen(node)
	return seen.renewed && now.Sub(seen.at) <= l.cfg.Grace
}

func (l *Leases) expired(node string, seen observation, now time.Time) bool {
	if !seen.isLate(now) && !seen.readsOff {
		return false
	}
	return l.isPastGrace(seen, now) || l.isLateAndSilent(node, now) || l.seemsOff(node, now)
}

func (l *Leases) isPastGrace(seen observation, now time.Time) bool {
	return now.Sub(seen.at) >= l.overdueAfter(seen)
}

// overdueAfter is how long after its last renewal a Lease counts as expired. A kubelet with a long leaseDurationSeconds
// renews seldom, and would be overdue between two renewals if only Config.Grace counted.
func (l *Leases) overdueAfter(seen observation) time.Duration { return max(l.cfg.Grace, seen.grace) }

// isAtRest reports whether all nodes are seen to renew their Leases in time, and none shuts down or reads off.
func (l *Leases) isAtRest(now time.Time) bool {
	return len(l.shutdowns) == 0 && l.areAllInTime(now)
}

func (l *Leases) areAllInTime(now time.Time) bool {
	if now.Before(l.allInTimeUntil) {
		return true
	}

	var earliest time.Time
	for _, seen := range l.seen {
		until := seen.inTimeUntil()
		if !now.Before(until) {
			return false
		}
		if earliest.IsZero() || until.Before(earliest) {
			earliest = until
		}
	}

	l.allInTimeUntil = earliest
	return true
}

// FindOverdue updates Overdue and Evidence, and reports whether either has changed.
func (l *Leases) FindOverdue(now time.Time) (changed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	atRest := l.isAtRest(now)
	if atRest && l.evidenceStands {
		return false
	}
	l.evidenceStands = atRest

	l.forgetDeleted(now)
	before := l.evidence
	l.evidence, l.mayFailEarly = l.evaluatePorts(now)
	l.evidence.Alive = l.findSignsOfLife(now)
	l.evidence.Machines = l.findMachines(now)
	l.evidence.Rebooting = l.findRebooting(now)
	l.evidence.Reconnecting = l.findReconnecting(l.evidence, now)
	l.others = l.findSeenSince(now)

	var overdue []string
	for node, seen := range l.seen {
		if !l.expired(node, seen, now) {
			continue
		}
		overdue = append(overdue, node)

		// A failed node may renew its Lease for a moment without becoming Ready, and then fail for good. ReadFailed compares
		// the live Lease with the recorded renewTime, so without this update it would never confirm that failure. A silent
		// port does not shorten the grace here, because the machine may be booting.
		failsAgain := l.isPastGrace(seen, now) || l.seemsOff(node, now)
		if f, failed := l.failed[node]; failed && failsAgain {
			l.failed[node] = failure{seen.renewTime, f.early}
		}
	}

	slices.Sort(overdue)
	changed = !slices.Equal(overdue, l.Overdue()) || !reflect.DeepEqual(before, l.evidence)
	l.overdue.Store(&overdue)
	return changed
}

// Overdue returns the sorted names of the nodes that no longer renew their Leases. The slice is read-only.
func (l *Leases) Overdue() []string { return ptr.Deref(l.overdue.Load(), nil) }

// UpdateFailure applies a change of the Node to its recorded failure, and reports whether the caches show the node to be
// down. Only Confirm makes it count as failed.
func (l *Leases) UpdateFailure(node *v1.Node, now time.Time) (seemsDown bool) {
	earlyEvidence := l.earlyEvidenceOf(node.Name, now)

	l.mu.Lock()
	defer l.mu.Unlock()

	seen, known := l.seen[node.Name]
	switch f, failed := l.failed[node.Name]; {
	case Reported(node).Unknown():
		// Kubernetes has now given the node up too, so a failure is no longer an early one.
		if failed {
			l.failed[node.Name] = failure{renewTime: f.renewTime}
		}
		return true
	case !known:
		return false
	case failed && !f.early: // it has failed by its Ready condition, and so recovers by that condition alone
		seen.reportedAgain = seen.renewTime.Equal(f.renewTime)
		l.record(node.Name, seen)
		return false
	case failed && earlyEvidence == noEvidence:
		// The node had failed early, and the evidence for that is gone.
		return false
	}
	return l.expired(node.Name, seen, now)
}

// FailedEarly reports whether a node has failed, and Kubernetes has yet to notice.
func (l *Leases) FailedEarly(node string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed[node].early
}

// Failed reports whether Confirm has found a node down since ClearFailure.
func (l *Leases) Failed(node string) bool {
	_, failed := l.failedWith(node)
	return failed
}

func (l *Leases) failedWith(node string) (renewTime time.Time, failed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f, failed := l.failed[node]
	return f.renewTime, failed
}

func (l *Leases) markFailed(node string, f failure) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failed[node] = f
}

// ClearFailure forgets the failure of a node that is back, or that is gone with all its volumes.
func (l *Leases) ClearFailure(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.failed, node)
}

// Alive reports whether neither the Lease nor kube-controller-manager suggests that the machine has stopped, Ready or not.
func (s State) Alive() bool { return !s.GivenUp() && s.Heartbeat == LeaseRenewed }

// LastHeartbeat returns a node's last sign of life, or zero. It is for display and never for a decision: until a
// renewal is observed it believes the node's clock, so that a new leader does not show a dead node as healthy for long.
func (l *Leases) LastHeartbeat(node string) (at time.Time, overdue bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := l.cfg.Clock.Now()
	seen := l.seen[node]

	// A node whose clock is behind would otherwise look dead until its next renewal, and its pods would page.
	canJudge := seen.renewed || seen.isLate(now)
	if renewTime := l.cfg.Cache.RenewTime(node); !seen.renewed && (seen.at.IsZero() || renewTime.Before(seen.at)) {
		seen.at = renewTime
	}

	return seen.at, canJudge && !seen.at.IsZero() && l.expired(node, seen, now)
}

// NotRenewing returns the nodes that have not been seen to renew their Leases in time. LastHeartbeat finds no other overdue.
func (l *Leases) NotRenewing() (nodes []string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := l.cfg.Clock.Now()
	if l.areAllInTime(now) {
		return nil
	}

	for name, seen := range l.seen {
		if !now.Before(seen.inTimeUntil()) {
			nodes = append(nodes, name)
		}
	}
	return nodes
}

// Undecided returns the nodes whose Leases look overdue, and which a new process has not watched for long enough to
// know. Either such a node has failed, or its clock is behind.
func (l *Leases) Undecided() (nodes []string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := l.cfg.Clock.Now()
	for name, seen := range l.seen {
		isNew := !seen.renewed && !seen.isLate(now) && !seen.renewTime.IsZero()
		if isNew && now.Sub(seen.renewTime) >= l.overdueAfter(seen) {
			nodes = append(nodes, name)
		}
	}
	return nodes
}
