package health

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	coordinationlisters "k8s.io/client-go/listers/coordination/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Monitor watches the health of one driver's volumes. One goroutine, the event
// loop of Run, owns all that is believed; others read snapshots of it.
type Monitor struct {
	cfg     Config
	metrics *instruments
	look    listers
	synced  []cache.InformerSynced

	// Owned by the event loop.
	tracker *tracker
	leases  *leases
	// reports are those of the node monitors, which are renewed as a Lease is.
	reports *leases
	// unmonitored has the nodes without a working monitor, and when each gets its next event.
	unmonitored map[string]time.Time
	volumes     *volumes
	attachments *attachments
	pods        map[types.NamespacedName]types.UID
	podNames    map[types.UID]types.NamespacedName
	// unresolved are pods, and orphaned VolumeAttachments, that wait for an
	// object which is not in the cache yet.
	unresolved sets.Set[types.NamespacedName]
	// awaitingPV has the VolumeAttachments of each PersistentVolume that is not cached or bound yet.
	orphaned  index[string]
	panicked  sets.Set[item]
	announcer *announcer
	unheard   int // volumes that the last sweep did not cover
	heard     bool
	inFlight  sync.WaitGroup
	// podChecks wait, by node, for the next read of its pods.
	podChecks map[string]waitingChecks
	podReads  map[string]bool
	// mountWaits are the pods whose mounts were reported to fail.
	mountWaits map[origin]mountWait

	inbox   *inbox
	swept   chan sweepResult
	mounts  chan mountReport
	answers chan []answer
	reading chan struct{} // one token for each live read under way
	writer  *claimWriter  // made by Run; nil for none

	// failed has the nodes that are down, and when they renewed their Leases last.
	failed sync.Map
	server availability

	changed chan struct{}
	current atomic.Pointer[snapshot] // nil until Run has read the caches
}

// maxReads bounds the live reads under way at one time.
const maxReads = 32

// New makes a Monitor. It registers the metrics and asks the informer factory
// for what it needs, so that the factory can be started before Run.
func New(cfg Config) (*Monitor, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	instruments, err := newInstruments(cfg.Registry)
	if err != nil {
		return nil, fmt.Errorf("health: %w", err)
	}
	m := &Monitor{
		cfg:     cfg,
		metrics: instruments,
		look: listers{
			pvs:      cfg.Informers.Core().V1().PersistentVolumes().Lister(),
			claims:   cfg.Informers.Core().V1().PersistentVolumeClaims().Lister(),
			pods:     cfg.Informers.Core().V1().Pods().Lister(),
			nodes:    cfg.Informers.Core().V1().Nodes().Lister(),
			vas:      cfg.Informers.Storage().V1().VolumeAttachments().Lister(),
			csiNodes: cfg.Informers.Storage().V1().CSINodes().Lister(),
			leases:   coordinationlisters.NewLeaseLister(cfg.LeaseInformer.GetIndexer()),
		},
		tracker: newTracker(rules{
			confirmations: cfg.Confirmations,
			confirmAfter:  cfg.ConfirmAfter,
			suspectFor:    cfg.SuspectFor,
			suspectMax:    cfg.SuspectMax,
		}),
		leases:      newLeases(cfg.LeaseGrace),
		reports:     newLeases(reportGrace),
		volumes:     newVolumes(),
		attachments: newAttachments(),
		pods:        map[types.NamespacedName]types.UID{},
		podNames:    map[types.UID]types.NamespacedName{},
		unresolved:  sets.Set[types.NamespacedName]{},
		orphaned:    index[string]{},
		panicked:    sets.Set[item]{},
		mountWaits:  map[origin]mountWait{},
		inbox:       newInbox(),
		mounts:      make(chan mountReport),
		swept:       make(chan sweepResult),
		answers:     make(chan []answer),
		podChecks:   map[string]waitingChecks{},
		podReads:    map[string]bool{},
		reading:     make(chan struct{}, maxReads),
		changed:     make(chan struct{}, 1),
	}
	m.announcer = &announcer{notReady: m.nodeNotReady}
	for _, informer := range m.informers() {
		m.synced = append(m.synced, informer.HasSynced)
	}
	return m, nil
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

// Run watches until ctx ends, and waits for what it started. It is called once,
// by the leader. It fails only if the informers do.
func (m *Monitor) Run(ctx context.Context) error {
	logger := klog.FromContext(ctx).WithName("health")
	ctx = klog.NewContext(ctx, logger)
	if !cache.WaitForCacheSync(ctx.Done(), m.synced...) {
		return nil // ctx ended first.
	}
	remove, delivered, err := m.listen()
	defer remove()
	if err != nil {
		return fmt.Errorf("watching objects: %w", err)
	}
	if !cache.WaitForCacheSync(ctx.Done(), delivered...) {
		return nil
	}
	var wg sync.WaitGroup
	if !m.cfg.DisableClaimStatus {
		m.writer = newClaimWriter(m.cfg.Client, m.look, m.metrics, m.cfg.Clock)
		wg.Go(func() { m.writer.run(ctx) })
	}
	wg.Go(func() { m.loop(ctx) })
	wg.Go(func() { m.watchServer(ctx) })
	wg.Go(func() { m.repeat(ctx, "ask the driver for the health of its volumes", m.sweep) })
	wg.Go(func() { m.repeat(ctx, "check for failing mounts", m.examineMounts) })
	wg.Wait()
	m.inFlight.Wait()
	return nil
}

// Verdicts lists the adverse verdicts, in the order of handle and node. A
// node's verdict is left out while the volume is known to be lost or
// inaccessible from everywhere. The slice is the caller's to read only.
func (m *Monitor) Verdicts() []volume.Verdict {
	if s := m.current.Load(); s != nil {
		return s.verdicts
	}
	return nil
}

// Changed tells that the verdicts are others than when it was last received
// from.
func (m *Monitor) Changed() <-chan struct{} { return m.changed }

// Recovered reports whether nothing adverse is believed, confirmed or not, nor
// suspected of the volume as seen from the node. It is false until Run has read
// the caches.
func (m *Monitor) Recovered(handle volume.Handle, node string) bool {
	s := m.current.Load()
	return s != nil && !s.abnormal.Has(volume.Key{Handle: handle, Node: node})
}

// Statuses lists all that is believed adverse, with what keeps a verdict from
// being confirmed, also where Verdicts leaves it out. It is for people: explain
// and debug pages.
func (m *Monitor) Statuses() []Status {
	if s := m.current.Load(); s != nil {
		return s.statuses
	}
	return nil
}

// panicPause is how long the event loop leaves what is due alone after a panic
// in it: an entry that panics each time must not make the loop spin.
const panicPause = time.Second

// idle is how long the loop sleeps when nothing is due.
const idle = time.Hour

// leasesEvery is how often the Leases of the nodes with volumes are checked.
const leasesEvery = time.Second

// loop is the one owner of the tracker: it takes what came in, lets the tracker
// do what is due, and publishes the outcome.
func (m *Monitor) loop(ctx context.Context) {
	now := m.cfg.Clock.Now()
	m.drain(ctx, now)
	m.recall(ctx, now)
	m.publish(ctx, true)
	timer := m.cfg.Clock.NewTimer(m.untilNext())
	defer timer.Stop()
	leases := m.cfg.Clock.NewTicker(leasesEvery)
	defer leases.Stop()
	monitors := m.cfg.Clock.NewTicker(monitorsEvery)
	defer monitors.Stop()
	for {
		work := func() {}
		select {
		case <-ctx.Done():
			return
		case <-m.inbox.ready:
			work = func() { m.drain(ctx, m.cfg.Clock.Now()) }
		case result := <-m.swept:
			work = func() { m.takeSweep(result) }
		case r := <-m.mounts:
			work = func() { m.takeMount(r) }
		case a := <-m.answers:
			work = func() { m.takeAnswers(ctx, a) }
		case <-leases.C():
			work = func() { m.checkLeases(m.cfg.Clock.Now()); m.checkReports(m.cfg.Clock.Now()) }
		case <-monitors.C():
			work = func() { m.checkMonitors(m.cfg.Clock.Now()) }
		case <-timer.C():
		}
		timer.Reset(m.step(ctx, work))
	}
}

// step does the work and what is due after it, and returns how long the loop may
// sleep then.
func (m *Monitor) step(ctx context.Context, work func()) time.Duration {
	pause := time.Duration(0)
	for _, f := range []func(){work, func() { m.startChecks(ctx) }, func() { m.publish(ctx, false) }} {
		if runner.Recover(klog.FromContext(ctx), m.metrics.panics, func() error { f(); return nil }) != nil {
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

// publish makes a new snapshot where anything changed, and tells the world.
func (m *Monitor) publish(ctx context.Context, always bool) {
	changes := m.tracker.transitions()
	if len(changes) > 0 || always {
		s := m.tracker.snapshot()
		m.current.Store(s)
		select {
		case m.changed <- struct{}{}:
		default:
		}
		m.measure(s)
	}
	for _, change := range changes {
		m.report(ctx, change)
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
