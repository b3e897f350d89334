package powerfence

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/sets"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/node/controlplane"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	// tick is how often the nodes that need a fence, or have one, are reconciled from the caches.
	tick = 500 * time.Millisecond
	// reloadInterval is how often Config.File and the ConfigMaps are read.
	reloadInterval = powerproof.ReadInterval
	// Backoff of a failed step.
	retryMin = time.Second
	retryMax = 30 * time.Second
)

// errOwnNode ends Run: this process could not finish a fence that switches it off.
var errOwnNode = errors.New("the node of this pod has failed; exiting, so that a standby leads and switches it off")

// Controller switches failed nodes off and on.
type Controller struct {
	cfg     Config
	metrics *powerMetrics
	// call runs an agent if this process leads, counts the call, and keeps its report.
	call power.AgentFunc

	nodes             corelisters.NodeLister
	leases            nodestate.LeaseCache
	volumes           corelisters.PersistentVolumeLister
	pods              corelisters.PodLister
	controlPlanePods  kube.Index[v1.Pod]
	fencedNodes       kube.Index[v1.Node]
	nodesByIdentifier kube.Index[v1.Node]
	podsByNode        kube.Index[v1.Pod]
	attachmentsByNode kube.Index[storagev1.VolumeAttachment]
	csiNodes          storagelisters.CSINodeLister
	synced            []cache.InformerSynced

	// file is the last good content of Config.File. fileChanged signals a new one.
	file        atomic.Pointer[power.File]
	fileChanged chan struct{}
	// fileError is why the present content of Config.File is refused, or nil.
	fileError atomic.Pointer[string]
	// stopped, results and offs are the content of StopConfigMap, powerproof.ConfigMapName and OffsConfigMap at the last read. syncing
	// is held during that read.
	stopped atomic.Bool
	results atomic.Pointer[powerproof.Results]
	offs    budget.Offs
	syncing *semaphore.Weighted
	// checkedOnce is true once this process has checked the devices of all running nodes.
	checkedOnce atomic.Bool
	// readersChanged signals that a check or a test has a new result, so that AnnotationReadOn is written again.
	readersChanged chan struct{}
	// offCountChanged signals a power-off that is not stored yet.
	offCountChanged chan struct{}
	findings        findings
	reports         reports
	logins          *power.Logins
	quotas          quotas
	deleted         deletedNodes
	waits           waits
	readings        readings
	// renewingAfterOff has the names of the nodes that were switched off, and renew their Leases with no boot ID reported.
	renewingAfterOff sync.Map
	// misspelt has the device.spelling of each device whose agent has ignored a parameter. Those are not used any more.
	misspelt sync.Map
	reported events.Dedup[eventKey, string]
}

// New reads Config.File, and requests its informers.
func New(cfg Config) (*Controller, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}

	f, err := power.ReadFile(cfg.File)
	if err != nil {
		return nil, err
	}

	nodes := cfg.Informers.Core().V1().Nodes()
	pods := cfg.Informers.Core().V1().Pods().Informer()
	attachments := cfg.Informers.Storage().V1().VolumeAttachments().Informer()

	c := &Controller{
		cfg:         cfg,
		nodes:       nodes.Lister(),
		fileChanged: make(chan struct{}, 1),
		leases:      nodestate.NewLeaseCache(cfg.LeaseInformer.GetIndexer()),
		synced:      []cache.InformerSynced{nodes.Informer().HasSynced, pods.HasSynced, attachments.HasSynced, cfg.LeaseInformer.HasSynced},
	}
	volumes := cfg.Informers.Core().V1().PersistentVolumes()
	c.volumes = volumes.Lister()
	c.pods = cfg.Informers.Core().V1().Pods().Lister()
	csiNodes := cfg.Informers.Storage().V1().CSINodes()
	c.csiNodes = csiNodes.Lister()
	c.synced = append(c.synced, volumes.Informer().HasSynced, csiNodes.Informer().HasSynced)

	c.syncing = semaphore.NewWeighted(1)
	c.offCountChanged = make(chan struct{}, 1)
	c.readersChanged = make(chan struct{}, 1)

	c.findings.byNode = map[string]finding{}
	c.waits.byNode = map[string]status.Wait{}
	c.readings.byNode = map[string]reading{}
	c.deleted.byName = map[string]deletedNode{}
	c.reports.byTarget = map[string]agentspec.Report{}
	c.reports.lockedSince = map[string]time.Time{}
	c.logins = power.NewLogins(cfg.Clock, c.cfg.IsLeader)
	c.quotas.paidAt = map[string]time.Time{}
	c.quotas.nextRuns = map[job]nextRun{}

	c.call = c.callAndSpend
	c.file.Store(f)

	var errs [6]error
	c.metrics, errs[0] = newMetrics(cfg.Registry)
	c.podsByNode, errs[1] = kube.PodsByNode(pods)
	c.attachmentsByNode, errs[2] = kube.AttachmentsByNode(attachments)
	c.fencedNodes, errs[3] = kube.NewIndex(nodes.Informer(), "powerfence/fenced", func(node *v1.Node) []string {
		if isBeingFenced(node) {
			return []string{""}
		}
		return nil
	})
	c.controlPlanePods, errs[4] = kube.NewIndex(pods, "powerfence/control-plane", controlplane.IndexPod)
	c.nodesByIdentifier, errs[5] = kube.NewIndex(nodes.Informer(), "powerfence/identifier", powerproof.IdentifiersOf)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("powerfence: %w", err)
	}

	if _, err := nodes.Informer().AddEventHandler(kube.OnChange(c.trackDeletion)); err != nil {
		return nil, fmt.Errorf("powerfence: watching for deleted Nodes: %w", err)
	}

	return c, nil
}

// Run fences until ctx ends, which kills the agents that run. The leader calls it once.
func (c *Controller) Run(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(klog.NewContext(ctx, klog.FromContext(ctx).WithName("powerfence")))
	var wg sync.WaitGroup
	defer wg.Wait()
	defer fail(nil)

	if !cache.WaitForCacheSync(ctx.Done(), c.synced...) {
		return nil
	}
	c.reloadFile(ctx) // it may have changed while this process stood by

	checkNewBoots := c.newBootChecker()
	wg.Go(func() { c.repeat(ctx, reloadInterval, c.offCountChanged, c.reload) })
	wg.Go(func() { c.repeat(ctx, reloadInterval, nil, c.finishInterruptedTests) })
	wg.Go(func() { c.repeat(ctx, newBootInterval, nil, checkNewBoots) })
	wg.Go(func() { c.repeat(ctx, newBootInterval, nil, c.recheckDevices) })
	wg.Go(func() { c.repeat(ctx, readOnInterval, c.readersChanged, c.storeReadOn) })
	wg.Go(func() { poll(ctx, c, c.listWatches, c.readUnanswered) })
	wg.Go(func() { c.repeat(ctx, rebootCheckInterval, nil, c.readBeforeReboots) })
	wg.Go(func() { poll(ctx, c, c.listDown, c.identifyDown) })
	wg.Go(func() { poll(ctx, c, c.listDeleted, c.readDeleted) })
	wg.Go(func() { c.repeat(ctx, statusInterval, c.fileChanged, c.checkDevices) })

	known := map[string]*progress{}
	c.repeat(ctx, tick, nil, func(ctx context.Context) {
		c.updateGauges()

		names := sets.New(c.cfg.Planner.NodesWithOrder(plan.SwitchMachineOff)...).Insert(c.cfg.Planner.NodesWithOrder(plan.ReadMachine)...).Insert(c.listReboots()...)
		for _, node := range c.fencedNodes("") {
			names.Insert(node.Name)
		}

		// Forget the nodes that need nothing any more.
		maps.DeleteFunc(known, func(name string, p *progress) bool { return !names.Has(name) && !p.running.Load() })
		for _, wait := range c.Waits() {
			if known[wait.Node] == nil {
				c.waits.set(status.Wait{Node: wait.Node})
			}
		}
		for name := range c.renewingAfterOff.Range {
			if known[name.(string)] == nil {
				c.renewingAfterOff.Delete(name)
			}
		}
		c.reported.ForgetFunc(func(key eventKey, _ string) bool { return key.node != "" && known[key.node] == nil })

		// Each node has a goroutine of its own, so that a device which hangs delays no other fence.
		for name := range names {
			if known[name] == nil {
				known[name] = &progress{}
			}
			if p := known[name]; p.running.CompareAndSwap(false, true) {
				wg.Go(func() {
					defer p.running.Store(false)
					if err := c.processNode(ctx, name, p); errors.Is(err, errOwnNode) {
						fail(err)
					}
				})
			}
		}
	})

	if err := context.Cause(ctx); errors.Is(err, errOwnNode) {
		return err
	}
	return nil
}

// repeat calls do now, at each interval, and at each signal, until ctx ends.
func (c *Controller) repeat(ctx context.Context, interval time.Duration, signals <-chan struct{}, do func(context.Context)) {
	ticker := c.cfg.Clock.NewTicker(interval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		// Recover logs the panic.
		_ = runner.Recover(klog.FromContext(ctx), c.metrics.panics, func() error {
			do(ctx)
			return nil
		})

		select {
		case <-ctx.Done():
		case <-ticker.C():
		case <-signals:
		}
	}
}

// processNode reconciles a node, reports a failure, and delays the retry.
func (c *Controller) processNode(ctx context.Context, name string, p *progress) error {
	logger := klog.FromContext(ctx).WithValues("node", name)
	due := !c.cfg.Clock.Now().Before(p.retryAt)
	err := runner.Recover(logger, c.metrics.panics, func() error { return c.reconcile(ctx, name, p) })

	switch {
	case err == nil && due:
		p.failures = 0
	case err == nil, ctx.Err() != nil, errors.Is(err, errOwnNode), errors.Is(err, errAwaitsQuota), apierrors.IsConflict(err):
		// No step has failed, so the backoff stays as it is.
	default:
		p.failures++
		p.lastError = err.Error()
		c.waits.setError(name, p.lastError)
		p.retryAt = c.cfg.Clock.Now().Add(backoff.Exponential(retryMin, retryMax, p.failures))
		logger.Error(err, "A step of the power fence failed, retrying", "attempt", p.failures)
		c.reportFailure(name, p.failures, err)
	}

	return err
}

// callAsLeader runs an agent, keeps its report, and counts the call.
func (c *Controller) callAsLeader(ctx context.Context, d power.Device, a power.Action) error {
	// A former leader could switch off a machine that the new one has just started.
	if !c.cfg.IsLeader() {
		return fmt.Errorf("%s %s: %w", d, a, kube.ErrNotLeader)
	}

	report, err := c.logins.Ask(ctx, d, a)
	if a == power.ActionIdentify && err == nil {
		c.reports.set(d, c.reports.denyIfLongLocked(d, report, c.cfg.Clock.Now()))
	} else if report.Destroyed {
		c.reports.noteDestroyed(d)
	}

	result := "ok"
	if err != nil && !errors.Is(err, power.ErrReadsOff) {
		result = "failed"
	}

	// The agent has gone on without the parameter, and may have addressed another machine.
	if errors.Is(err, power.ErrUnknownParameter) {
		c.misspelt.Store(d.Spelling(), true)
	}

	c.metrics.calls.WithLabelValues(string(a), result).Inc()

	return err
}
