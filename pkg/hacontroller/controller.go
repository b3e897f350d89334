package hacontroller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/holdstore"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// callsPerNode limits the concurrent calls of one kind for a node.
	callsPerNode = 16

	retryBase = 100 * time.Millisecond
	retryMax  = 30 * time.Second
)

// HAController moves pods off failing volumes. Create it with NewHAController, then call Run.
type HAController struct {
	name    string
	client  kubernetes.Interface
	failing <-chan string

	// The options set the fields from here to tracer. See config.go.
	drivers          volume.Drivers
	recorder         record.EventRecorder
	elector          LeaderElector
	podListOptions   metav1.ListOptions
	interval         time.Duration
	targeter         NodeTargeter
	fences           storageFences
	trustShutdown    volume.ShutdownTrust
	trustDeletion    bool
	isDestroyed      func(node string) bool
	factory          informers.SharedInformerFactory
	ownFactory       bool
	strict           bool
	hasPeers         bool
	recordsMoves     bool
	holdsNamespace   string
	evictDeadline    time.Duration
	evictGraceMax    time.Duration
	overridePDB      bool
	overrideWebhooks bool
	recovered        func(handle volume.Handle, node string) bool
	nodeClean        func(handle volume.Handle, node string, heldSince time.Time) bool
	silentNodes      func() []string
	apiAvailableFor  func() time.Duration
	nodeRenewed      func(ctx context.Context, node string) (bool, error)
	nodeFailed       func(ctx context.Context, node string) (bool, error)
	verdicts         func() []volume.Verdict
	fenceTimeout     time.Duration
	registry         metrics.KubeRegistry
	clock            clock.WithTicker
	workers          int
	observer         func(StepEvent)
	tracer           trace.Tracer

	// configErr is returned by Run.
	configErr error
	selector  podSelector
	caches    caches
	metrics   *stepMetrics
	queue     workqueue.TypedRateLimitingInterface[string]
	// calls are the evictions and fences in flight.
	calls sync.WaitGroup

	// refused has the last reason that was reported for each object, so that an event is not repeated at once.
	refused events.Dedup[types.UID, Reason]

	// taints has the recent NoExecute taints of each node, which show when Kubernetes itself evicts a pod.
	taints taintHistories
	// holds has the holds of the Nodes, also once those are deleted.
	holds *holdstore.Store
	// retainted has the nodes whose hold has just got its taint back.
	retainted *utilcache.Expiring

	// mu guards the maps below.
	mu         sync.Mutex
	standalone map[string]*standaloneRequest // by PersistentVolume
	progress   map[progressKey]*progress
	// holdWaits says why each hold lasts, by node.
	holdWaits map[string]status.Wait
	// slots bound the fences in flight, by node.
	slots map[string]chan struct{}
	// evicting counts the evictions in flight.
	evicting atomic.Int32
}

// NewHAController returns a controller that acts on the PersistentVolume names from
// pvWithFailingVAUpdates. name appears in logs. Run reports invalid arguments.
func NewHAController(name string, kubeClient kubernetes.Interface, pvWithFailingVAUpdates <-chan string, opts ...Option) *HAController {
	hac := &HAController{
		name: name, client: kubeClient, failing: pvWithFailingVAUpdates,
		interval:      DefaultReconcileInterval,
		ownFactory:    true,
		evictDeadline: DefaultEvictDeadline,
		evictGraceMax: DefaultEvictGraceMax,
		fenceTimeout:  DefaultFenceTimeout,
		clock:         clock.RealClock{},
		workers:       DefaultWorkers,
		tracer:        noop.NewTracerProvider().Tracer(""),
		taints:        taintHistories{byNode: map[string]taintHistory{}},
		holdWaits:     map[string]status.Wait{},
		slots:         map[string]chan struct{}{},
		standalone:    map[string]*standaloneRequest{},
		progress:      map[progressKey]*progress{},
	}
	for _, opt := range opts {
		opt(hac)
	}
	hac.configErr = hac.complete()
	hac.retainted = utilcache.NewExpiringWithClock(hac.clock)
	return hac
}

func (hac *HAController) validateOptions() error {
	switch {
	case hac.client == nil:
		return errors.New("hacontroller: a Kubernetes client is required")
	case hac.failing == nil:
		return errors.New("hacontroller: a channel of failing PersistentVolumes is required")
	case hac.tracer == nil:
		return errors.New("hacontroller: the tracer is nil")
	case hac.clock == nil:
		return errors.New("hacontroller: the clock is nil")
	case min(hac.interval, hac.evictDeadline, hac.evictGraceMax, hac.fenceTimeout) <= 0:
		return errors.New("hacontroller: the reconcile interval, evict deadline, evict grace and fence timeout must be positive")
	case hac.workers <= 0:
		return fmt.Errorf("hacontroller: %d workers, at least one is required", hac.workers)
	case !hac.trustShutdown.Valid():
		return fmt.Errorf("hacontroller: the shutdown trust %q is not auto, always or never", hac.trustShutdown)
	case hac.overrideWebhooks && !hac.overridePDB:
		return errors.New("hacontroller: WithOverrideWebhooks needs WithOverridePDB")
	case hac.targeter == nil && len(hac.fences) > 0:
		return errors.New("hacontroller: a Fencer is of no use without Targets")
	case hac.drivers.IsCluster() && slices.ContainsFunc(hac.fences, storageFence.isOfOneDriver):
		return errors.New("hacontroller: a Fencer belongs to one driver, and cannot serve WithDrivers")
	case hac.targeter != nil && hac.drivers.Name() == "":
		return errors.New("hacontroller: Targets need the attacher's name, which names the hold")
	case hac.ownFactory == (hac.factory != nil):
		return errors.New("hacontroller: the informer factory is nil")
	}
	return nil
}

// complete validates the options and registers the informers, so that a shared factory can be started
// before Run.
func (hac *HAController) complete() error {
	if err := hac.fences.validate(); err != nil {
		return err
	}
	err := hac.validateOptions()
	if err != nil {
		return err
	}
	hac.selector, err = newPodSelector(hac.podListOptions)
	if err != nil {
		return err
	}

	if hac.ownFactory {
		hac.factory = informers.NewSharedInformerFactoryWithOptions(hac.client, 0,
			informers.WithTransform(stripManagedFields))
	}
	hac.caches, err = newCaches(hac.factory, hac.targeter != nil)
	if err != nil {
		return err
	}

	hac.holds = hac.newHoldStore()
	hac.metrics = newStepMetrics()
	return hac.metrics.register(hac.registry)
}

// Run returns ctx's error when ctx ends, or an error if the channel of failing volumes is closed. It
// waits for its goroutines.
func (hac *HAController) Run(ctx context.Context) error {
	if hac.configErr != nil {
		return hac.configErr
	}

	logger := klog.FromContext(ctx).WithValues("controller", hac.name)
	ctx, cancel := context.WithCancel(klog.NewContext(ctx, logger))
	var wg sync.WaitGroup
	defer hac.endTraces()
	defer hac.calls.Wait() // after the workers, which start the calls
	defer wg.Wait()
	defer cancel()

	hac.queue = workqueue.NewTypedRateLimitingQueueWithConfig(
		workqueue.NewTypedItemExponentialFailureRateLimiter[string](retryBase, retryMax),
		workqueue.TypedRateLimitingQueueConfig[string]{Name: "hacontroller", Clock: hac.clock},
	)
	defer hac.queue.ShutDown()
	if hac.ownFactory {
		hac.factory.Start(ctx.Done())
		defer func() {
			cancel()
			hac.factory.Shutdown()
		}()
	}

	synced, unsubscribe, err := hac.subscribe()
	if err != nil {
		return err
	}
	defer unsubscribe()
	if !cache.WaitFor(ctx, "", synced...) {
		return ctx.Err()
	}

	wg.Go(func() { hac.holds.Run(ctx, hac.enqueueLostHolds) })
	for range hac.workers {
		wg.Go(func() {
			for node, quit := hac.queue.Get(); !quit && ctx.Err() == nil; node, quit = hac.queue.Get() {
				hac.processNode(ctx, node)
			}
		})
	}

	logger.Info("Started", "driver", hac.drivers.Name(), "targets", hac.targeter != nil, "fence", len(hac.fences) > 0)
	return hac.receiveNames(ctx)
}

// isLeader reports whether this process may write now.
func (hac *HAController) isLeader() bool {
	return hac.elector == nil || hac.elector.IsLeader()
}

// receiveNames queues the nodes of failing PersistentVolumes until ctx ends or the channel is
// closed. Names that wait in the channel's buffer are reconciled together.
func (hac *HAController) receiveNames(ctx context.Context) error {
	accept := hac.findNodes
	if hac.targeter == nil {
		accept = hac.requestStandalone
	}

	for {
		var pvs []string
		select {
		case <-ctx.Done():
			return ctx.Err()
		case pv, ok := <-hac.failing:
			if !ok {
				return errors.New("the channel of failing PersistentVolumes was closed")
			}
			pvs = append(pvs, pv)
		}
		for range len(hac.failing) {
			pvs = append(pvs, <-hac.failing)
		}

		nodes := sets.New[string]()
		for _, pv := range pvs {
			err := runner.Recover(klog.FromContext(ctx), hac.metrics.panics, func() error {
				accept(ctx, pv, nodes)
				return nil
			})
			if err != nil {
				klog.FromContext(ctx).Error(err, "Failed to handle a failing volume", "persistentVolume", pv)
			}
		}

		for node := range nodes {
			hac.queue.Add(node)
		}
	}
}

// findNodes adds the nodes that a failing PersistentVolume has to leave.
func (hac *HAController) findNodes(ctx context.Context, pv string, nodes sets.Set[string]) {
	targets, ok := hac.targeter.Targets(pv)
	if !ok {
		klog.FromContext(ctx).Info("Ignored a failing volume, it is not to be moved", "persistentVolume", pv)
		return
	}
	for _, t := range targets {
		nodes.Insert(t.Node)
	}
}
