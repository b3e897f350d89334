package health

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Monitor watches the health of the volumes of a driver, or of several. The event loop owns the state; other goroutines
// read snapshots.
type Monitor struct {
	cfg     Config
	metrics *monitorMetrics
	listers listers
	leases  *nodestate.Leases
	synced  []cache.InformerSynced

	probesStarted sync.Once

	// Only the event loop uses the fields from here to unfinishedMounts.
	tracker *tracker
	// reports tracks renewals of the node monitors' reports.
	reports reportTimes
	// unmonitored has the nodes without a working monitor, and when each gets its next event.
	unmonitored map[string]time.Time
	volumes     *volumes
	attachments *attachments

	// pods and podNames map between the names and UIDs of the pods that have observations.
	pods     map[types.NamespacedName]types.UID
	podNames map[types.UID]types.NamespacedName
	// unresolved has the pods whose claim or PersistentVolume is not cached yet.
	unresolved sets.Set[types.NamespacedName]
	// awaitingPV has the VolumeAttachments of each PersistentVolume that is not cached or bound yet.
	awaitingPV index[string]

	// panicked has the objects whose sync has panicked, and is to be tried again.
	panicked      sets.Set[item]
	eventReporter *eventReporter
	unreported    int // volumes that the last sweep did not cover
	hasSwept      bool
	inFlight      sync.WaitGroup
	// mountWaits has the pods whose mounts were reported to fail.
	mountWaits map[origin]mountWait
	// stuck has the volumes that should have left their nodes.
	stuck map[volume.Key]stuckVolume
	// unfinishedMounts has the volumes that a kubelet has begun to mount, and with which no pod has started.
	unfinishedMounts sets.Set[volume.Key]

	// The event loop receives its work through queue, swept, mounts and results.
	queue     *changeQueue
	swept     chan sweepResult
	mounts    chan mountReport
	results   chan checkResult
	readSlots chan struct{} // semaphore for live reads
	writer    *claimWriter  // created by Run; nil with DisableClaimStatus

	// fenceBegan triggers checkMounts.
	fenceBegan chan struct{}

	// Only the goroutine that sweeps uses the fields from here to sweepReported.
	noHealth      bool // the last sweep returned volume.ErrNoHealth
	failedSweeps  int  // in a row
	sweptAt       time.Time
	sweepErr      error
	sweepReported events.Dedup[string, bool]

	// silent has the nodes whose monitors have not written a report lately.
	silent atomic.Pointer[sets.Set[string]]

	changed chan struct{}
	current atomic.Pointer[snapshot] // nil until Run has read the caches
}

// maxReads limits concurrent live reads.
const maxReads = 32

// New creates a Monitor. It registers the metrics and requests its informers, so that the factory can
// be started before Run.
func New(cfg Config) (*Monitor, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}

	caches, err := newListers(cfg.Informers)
	if err != nil {
		return nil, fmt.Errorf("health: %w", err)
	}

	metrics, err := newMetrics(cfg.Registry)
	if err != nil {
		return nil, fmt.Errorf("health: %w", err)
	}

	m := &Monitor{
		cfg:     cfg,
		metrics: metrics,
		listers: caches,
		tracker: newTracker(rules{
			confirmations: cfg.Confirmations,
			confirmAfter:  cfg.ConfirmAfter,
			suspectFor:    cfg.SuspectFor,
			suspectMax:    cfg.SuspectMax,
		}),
		leases:      cfg.Leases,
		reports:     reportTimes{nodes: map[string]reportTime{}},
		volumes:     newVolumes(),
		attachments: newAttachments(),
		pods:        map[types.NamespacedName]types.UID{},
		podNames:    map[types.UID]types.NamespacedName{},
		unresolved:  sets.Set[types.NamespacedName]{},
		awaitingPV:  index[string]{},
		panicked:    sets.Set[item]{},
		mountWaits:  map[origin]mountWait{},
		queue:       newChangeQueue(),
		mounts:      make(chan mountReport),
		fenceBegan:  make(chan struct{}, 1),
		swept:       make(chan sweepResult),
		results:     make(chan checkResult),
		readSlots:   make(chan struct{}, maxReads),
		changed:     make(chan struct{}, 1),
	}

	m.tracker.inUse = m.inUse
	m.tracker.isCutOff = m.isCutOff
	m.tracker.repairsWithin = m.repairsWithin
	m.eventReporter = &eventReporter{notReady: m.nodeNotReady}

	for _, informer := range m.informers() {
		m.synced = append(m.synced, informer.HasSynced)
	}
	if _, err := m.informers()[kindNode].AddEventHandler(kube.OnChange(m.leases.TrackShutdown)); err != nil {
		return nil, fmt.Errorf("health: watching for nodes that shut down: %w", err)
	}
	return m, nil
}

func (m *Monitor) repairsWithin(handle volume.Handle) time.Duration {
	return catalog.DriverNamed(m.cfg.Drivers.DriverOf(handle)).RepairsWithin
}

func (m *Monitor) informers() map[kind]cache.SharedIndexInformer {
	f := m.cfg.Informers
	return map[kind]cache.SharedIndexInformer{
		kindPV:      f.Core().V1().PersistentVolumes().Informer(),
		kindClaim:   f.Core().V1().PersistentVolumeClaims().Informer(),
		kindPod:     f.Core().V1().Pods().Informer(),
		kindNode:    f.Core().V1().Nodes().Informer(),
		kindVA:      f.Storage().V1().VolumeAttachments().Informer(),
		kindCSINode: f.Storage().V1().CSINodes().Informer(),
		kindLease:   m.cfg.LeaseInformer,
	}
}

// Run monitors until ctx ends and its goroutines have returned. The leader calls it once. It fails only
// if the informers do.
func (m *Monitor) Run(ctx context.Context) error {
	logger := klog.FromContext(ctx).WithName("health")
	ctx = klog.NewContext(ctx, logger)
	if !cache.WaitForCacheSync(ctx.Done(), m.synced...) {
		return nil // ctx ended first.
	}

	m.leases.Lead(m.cfg.Clock.Now())
	delivered, remove, err := m.addEventHandlers()
	if err != nil {
		return fmt.Errorf("watching objects: %w", err)
	}
	defer remove()
	if !cache.WaitFor(ctx, "", delivered...) {
		return nil
	}

	var wg sync.WaitGroup
	if !m.cfg.DisableClaimStatus {
		m.writer = newClaimWriter(m.cfg.Client, m.listers, m.metrics, m.cfg.Clock)
		wg.Go(func() { m.writer.run(ctx) })
	}
	wg.Go(func() { m.loop(ctx) })
	m.startProbes(ctx, &wg)
	if m.cfg.Sweeper != nil {
		wg.Go(func() { m.repeat(ctx, "ask the driver for the health of its volumes", nil, m.sweepIfDue) })
	}
	wg.Go(func() { m.repeat(ctx, "check for failing mounts", m.fenceBegan, m.checkMounts) })

	wg.Wait()
	m.inFlight.Wait()
	return nil
}

// Verdicts returns the adverse verdicts, sorted by handle and node. A node's verdict is omitted while
// the volume is confirmed lost or inaccessible from every node. The slice is read-only.
func (m *Monitor) Verdicts() []volume.Verdict {
	if s := m.current.Load(); s != nil {
		return s.verdicts
	}
	return nil
}

// VerdictsAndFailedNodes returns Verdicts and, as of the same moment, the sorted names of the nodes that are confirmed
// to be down, whichever source decides their verdicts. A node is listed while it has volumes, or volumes that have
// left it are suspect there. Both slices are read-only.
func (m *Monitor) VerdictsAndFailedNodes() ([]volume.Verdict, []string) {
	if s := m.current.Load(); s != nil {
		return s.verdicts, s.failedNodes
	}
	return nil, nil
}

// Changed signals that the verdicts, the failed nodes or the overdue nodes have changed since the last receive.
func (m *Monitor) Changed() <-chan struct{} { return m.changed }

// Recovered reports whether the volume has no adverse status on the node: confirmed, unconfirmed or
// suspected. It is false until Run has read the caches.
func (m *Monitor) Recovered(handle volume.Handle, node string) bool {
	s := m.current.Load()
	return s != nil && !s.abnormal.Has(volume.Key{Handle: handle, Node: node})
}

// Statuses returns all adverse statuses, including those that Verdicts omits, for explain and the debug
// pages.
func (m *Monitor) Statuses() []Status {
	if s := m.current.Load(); s != nil {
		return s.statuses
	}
	return nil
}

// panicPause delays the event loop's timer after a panic, so that an entry that always panics cannot
// make the loop spin.
const panicPause = time.Second

// idle is how long the loop sleeps when nothing is due.
const idle = time.Hour

// loop is the event loop, the only goroutine that uses the tracker.
func (m *Monitor) loop(ctx context.Context) {
	now := m.cfg.Clock.Now()
	m.syncQueued(ctx, now)
	m.restore(ctx, now)
	m.inheritMounts()

	// The first check may confirm a failure, so the limits must know of all other overdue nodes by then.
	if m.leases.Evidence().SinceStandby {
		m.checkLeases(now)
	}

	m.publish(ctx, true)

	timer := m.cfg.Clock.NewTimer(m.untilNext())
	defer timer.Stop()
	leases := m.cfg.Clock.NewTicker(leaseCheckInterval)
	defer leases.Stop()
	monitors := m.cfg.Clock.NewTicker(monitorCheckInterval)
	defer monitors.Stop()

	for {
		work := func() {}
		select {
		case <-ctx.Done():
			return
		case <-m.queue.ready:
			work = func() { m.syncQueued(ctx, m.cfg.Clock.Now()) }
		case result := <-m.swept:
			work = func() { m.handleSweep(result) }
		case <-m.leases.NewEvidence():
			work = func() { m.checkLeases(m.cfg.Clock.Now()) }
		case r := <-m.mounts:
			work = func() { m.handleMountReport(r) }
		case a := <-m.results:
			work = func() { m.handleCheckResult(ctx, a) }
		case <-leases.C():
			work = func() {
				m.checkLeases(m.cfg.Clock.Now())
				m.checkReports(m.cfg.Clock.Now())
			}
		case <-monitors.C():
			work = func() {
				m.retryPanicked()
				m.checkMonitors(m.cfg.Clock.Now())
				m.checkStuck(m.cfg.Clock.Now())
				m.repeatEvents()
				m.updateGauges(m.current.Load()) // Volumes come and go without any change of health.
			}
		case <-timer.C():
		}

		timer.Reset(m.step(ctx, work))
	}
}

// step does the work, starts the checks that are due and publishes the result. It returns how long the
// loop may sleep.
func (m *Monitor) step(ctx context.Context, work func()) time.Duration {
	pause := time.Duration(0)
	for _, f := range []func(){work, func() { m.startChecks(ctx) }, func() { m.publish(ctx, false) }} {
		err := runner.Recover(klog.FromContext(ctx), m.metrics.panics, func() error {
			f()
			return nil
		})
		if err != nil {
			pause = panicPause
		}
	}
	return max(pause, m.untilNext())
}

func (m *Monitor) untilNext() time.Duration {
	next, ok := m.tracker.timers.next()
	if !ok {
		return idle
	}
	return max(0, next.Sub(m.cfg.Clock.Now()))
}

// publish stores a new snapshot if anything changed, and updates metrics, events and claims.
func (m *Monitor) publish(ctx context.Context, always bool) {
	nodesChanged := m.tracker.syncNodeFailures()
	changes := m.tracker.transitions()
	changed := nodesChanged || len(changes) > 0
	if changed || always {
		s := m.tracker.snapshot()
		m.current.Store(s)
		m.signalChange()
		m.updateGauges(s)
	}

	for _, change := range changes {
		m.report(ctx, change)
		if m.isOnLostNode(change.to) {
			m.triggerMountCheck()
		}
	}

	for _, change := range m.tracker.claimChanges() {
		if m.writer == nil {
			continue
		}
		for _, pv := range m.volumes.of(change.handle) {
			m.writer.want(pv, change.conditions, m.cfg.Clock.Now())
		}
	}
}

func (m *Monitor) signalChange() {
	runner.Signal(m.changed)
}
