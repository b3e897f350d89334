package app

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"go.opentelemetry.io/otel/trace"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/events"
	"github.com/ha-sidecar/ha-sidecar/internal/httpserver"
	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/telemetry"
	"github.com/ha-sidecar/ha-sidecar/internal/version"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/failover"
)

// Run serves HTTP, connects to the driver, syncs the caches, acquires the leases and runs the
// controllers.
//
// When ctx ends, no new work starts. Calls in flight get --drain-timeout to finish and have their
// results written; then Run releases the leases and returns nil. If calls outlast the drain, Run
// returns an error and leaves the leases to expire. Losing a lease cancels everything at once.
func Run(ctx context.Context, opts *Options) error {
	enabled, err := opts.enabled()
	if err != nil {
		return &UsageError{err}
	}
	setMemoryTargets(ctx)
	if slices.Contains(enabled, controllerNode) {
		return runNodeController(ctx, opts)
	}
	node, err := opts.ownNode()
	if err != nil {
		return err
	}
	klog.FromContext(ctx).Info("Starting", "version", version.Get().Version, "controllers", enabled,
		"failoverMode", opts.Failover.Mode, "fence", opts.Failover.Fence)
	p := newProcess(opts)
	p.enabled, p.node = enabled, node
	if p.driver, err = csiclient.New(csiclient.Config{
		Address: opts.CSIAddress, Timeout: max(opts.Timeout, opts.provisionerCalls().Timeout, opts.attacherCalls().Timeout), MaxReceiveBytes: opts.CSIMaxReceiveBytes,
		ListEntries: opts.Attacher.MaxEntries, NetworkFence: opts.Failover.Fence == string(failover.FenceNetwork), AddonsAddress: opts.CSIAddonsAddress,
		Metrics: p.calls, Registry: p.registry, Clock: clock.RealClock{},
	}); err != nil {
		return err
	}
	defer func() { _ = p.driver.Close() }()
	endTraces, err := p.trace(ctx)
	if err != nil {
		return err
	}
	defer endTraces()

	group := runner.NewGroup(ctx, opts.DrainTimeout+shutdownGrace)
	if err := p.serve(group,
		httpserver.Check{Name: "driver", Do: p.driver.Ready},
		httpserver.Check{Name: "caches", Do: p.caches.ready}); err != nil {
		return err
	}
	group.Go("main", p.main)
	return group.Wait()
}

// process is the state that Run builds up.
type process struct {
	opts     *Options
	enabled  []string
	registry metrics.KubeRegistry
	calls    *callMetrics
	driver   *csiclient.Client
	elect    *election
	caches   caches
	debug    debug
	tracer   trace.Tracer
	started  time.Time
	// node is empty without --node-deployment.
	node string
	// namespace holds the leases and the journal. It may be empty if neither is used.
	namespace string
}

func newProcess(opts *Options) *process {
	p := &process{opts: opts, registry: metrics.NewKubeRegistry(), calls: newCallMetrics(), elect: &election{}, started: time.Now()}
	p.debug.elect = p.elect
	return p
}

// trace starts exporting traces if the environment names a collector. The returned function flushes
// them.
func (p *process) trace(ctx context.Context) (end func(), err error) {
	provider, shutdown, err := telemetry.Tracing(ctx, "ha-sidecar", version.Get().Version)
	if err != nil {
		return nil, err
	}
	p.tracer = provider.Tracer("github.com/ha-sidecar/ha-sidecar")
	return func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownGrace/2)
		defer cancel()
		if err := shutdown(ctx); err != nil {
			klog.FromContext(ctx).Error(err, "Failed to send the last traces")
		}
	}, nil
}

// main connects to the driver and the API server, then builds and runs the controllers.
func (p *process) main(ctx context.Context) error {
	if err := p.connect(ctx); err != nil {
		return err
	}
	p.calls.SetDriverName(p.driver.Name())
	p.logLimitations(ctx)
	node, err := p.findNode(ctx)
	if err != nil {
		return err
	}
	clients, err := p.connectAPI(ctx, leaseNames(p.driver.Name(), p.enabled))
	if err != nil {
		return err
	}
	// The recorders outlive ctx, for the events of the drain.
	recorder := events.New(context.WithoutCancel(ctx), clients.Events, "ha-sidecar "+p.driver.Name())
	defer recorder.Shutdown()
	bulkEvents := events.New(context.WithoutCancel(ctx), clients.BulkEvents, "ha-sidecar "+p.driver.Name())
	defer bulkEvents.Shutdown()
	blockedEvents := events.New(ctx, clients.BlockedEvents, "ha-sidecar "+p.driver.Name())
	defer blockedEvents.Shutdown()

	shared := kube.NewInformers(clients.Work)
	leases, err := kube.NewLeaseInformer(clients.Work)
	if err != nil {
		return err
	}
	builtFor := featuresOf(p.driver, p.opts)
	built, tasks, err := build(ctx, deps{
		opts: p.opts, driver: p.driver, clients: clients, shared: shared, leases: leases,
		recorder: recorder, bulkEvents: bulkEvents, registry: p.registry, leader: p.elect, tracer: p.tracer,
		namespace: p.namespace, started: p.started, node: node, builtFor: builtFor,
	}, p.enabled)
	if err != nil {
		return err
	}
	p.debug.built.Store(built)
	group := runner.NewGroup(ctx, 0) // Run's group has the timeout
	group.Go("csiclient", p.driver.Run)
	group.Go("driver", func(ctx context.Context) error { return watchFeatures(ctx, p.driver, p.opts, builtFor) })
	// The informers outlive the controllers: one that is still starting cannot add its handlers to a stopped informer.
	drained := make(chan struct{})
	group.Go("informers", func(ctx context.Context) error {
		return p.caches.run(extendUntil(ctx, drained), shared, p.heartbeats(leases))
	})
	if p.opts.elects() {
		group.Go("blockers", func(ctx context.Context) error { return p.reportBlockers(ctx, p.driver.Name(), blockedEvents) })
	}
	group.Go("leader", func(ctx context.Context) error {
		defer close(drained)
		return p.lead(ctx, tasks)
	})
	return group.Wait()
}

// connectAPI creates the API clients and prepares the election for the given leases.
func (p *process) connectAPI(ctx context.Context, leases []string) (*kube.Clients, error) {
	qps, burst := p.opts.rateLimit()
	capacityQPS, capacityBurst := p.opts.Capacity.rateLimit()
	clients, err := kube.NewClients(ctx, kube.Config{
		Kubeconfig: p.opts.kubeconfig(), Master: p.opts.Upstream.Master, QPS: qps, Burst: burst,
		CapacityQPS: capacityQPS, CapacityBurst: capacityBurst,
		UserAgent:    "ha-sidecar/" + version.Get().Version,
		LeaseTimeout: p.opts.Leader.RenewDeadline / 2, MayWrite: p.elect.IsLeader,
		Blocked: func() bool { return len(p.elect.Blockers()) > 0 },
	})
	if err != nil {
		return nil, err
	}
	p.namespace = cmp.Or(p.opts.Leader.Namespace, ownNamespace())
	if p.namespace == "" && (p.opts.elects() || slices.Contains(p.enabled, controllerProvisioner)) {
		return nil, &UsageError{errors.New("--leader-election-namespace is needed outside a Pod: it holds the leases and the provisioner's journal")}
	}
	return clients, p.prepareElection(clients, leases)
}

// heartbeats returns the informer of node Leases if the health controller runs. Otherwise the chart
// does not grant access to them.
func (p *process) heartbeats(leases cache.SharedIndexInformer) map[string]cache.SharedIndexInformer {
	if !slices.Contains(p.enabled, controllerHealth) {
		return nil
	}
	return map[string]cache.SharedIndexInformer{"Lease": leases}
}

// connect waits for the driver, but not forever: a container that exits with a reason is easier to
// notice than a silent one.
func (p *process) connect(ctx context.Context) error {
	bounded, cancel := context.WithTimeout(ctx, p.opts.CSIConnectTimeout)
	defer cancel()
	return p.driver.Connect(bounded)
}

// ownNamespace is the Pod's namespace, or empty outside a Pod.
func ownNamespace() string {
	if ns := os.Getenv("POD_NAMESPACE"); ns != "" {
		return ns
	}
	b, err := os.ReadFile("/var/run/secrets/kubernetes.io/serviceaccount/namespace")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}
