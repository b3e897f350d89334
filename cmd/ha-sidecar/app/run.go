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

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/httpserver"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/standin"
	"github.com/ha-sidecar/ha-sidecar/internal/base/telemetry"
	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Run serves HTTP, connects to the driver if there is one, syncs the caches, acquires the leases and runs the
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
		"failoverMode", opts.Failover.Mode, "fence", opts.fence().name)
	opts.logIgnoredValues(ctx)

	p := newProcess(opts)
	p.enabled = enabled
	p.node = node
	ready := []httpserver.Check{{Name: "caches", Do: p.caches.ready}}
	if !opts.Cluster.Enabled {
		p.driver, err = p.newDriverClient()
		if err != nil {
			return err
		}
		defer func() { _ = p.driver.Close() }()
		ready = slices.Insert(ready, 0, httpserver.Check{Name: "driver", Do: p.driver.Ready}, httpserver.Check{Name: "permissions", Do: p.rights.Ready})
	}

	endTraces, err := p.trace(ctx)
	if err != nil {
		return err
	}
	defer endTraces()

	group := runner.NewGroup(ctx, opts.DrainTimeout+shutdownGrace)
	if err := p.serve(group, ready...); err != nil {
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
	// driver is nil in ha-sidecar cluster.
	driver  *csiclient.Client
	gate    gate
	elect   *election
	caches  caches
	rights  *permissions.Readiness
	debug   debug
	tracer  trace.Tracer
	started time.Time
	// node is empty without --node-deployment.
	node string
	// namespace holds the leases and the journal. It may be empty if neither is used.
	namespace string
}

func newProcess(opts *Options) *process {
	p := &process{opts: opts, registry: metricset.NewRegistry(), calls: newCallMetrics(), elect: &election{}, rights: permissions.NewReadiness(), started: time.Now()}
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

// name returns the name that the driver has reported. In ha-sidecar cluster, it returns the name that stands for all drivers.
func (p *process) name() string {
	if p.driver == nil {
		return volume.ClusterName
	}
	return p.driver.Name()
}

// main connects to the driver, if there is one, and to the API server. Then it builds and runs the controllers.
func (p *process) main(ctx context.Context) (err error) {
	d := deps{opts: p.opts, driver: p.driver, registry: p.registry, leader: p.elect, tracer: p.tracer, started: p.started}
	leases := []string{clusterLease}
	if p.driver != nil {
		d.node, err = p.connectDriver(ctx)
		if err != nil {
			return err
		}
		d.builtFor = featuresOf(p.driver, p.opts)
		leases = leaseNames(p.name(), p.enabled)
		p.gate = gate{driver: p.driver, leader: p.elect, opts: p.opts, builtFor: d.builtFor}
	}

	d.clients, err = p.connectAPI(ctx, leases)
	if err != nil {
		return err
	}

	// The recorders outlive ctx, for the events of the drain.
	recorder := events.New(context.WithoutCancel(ctx), d.clients.Events, "ha-sidecar "+p.name())
	defer recorder.Shutdown()
	bulkEvents := events.New(context.WithoutCancel(ctx), d.clients.BulkEvents, "ha-sidecar "+p.name())
	defer bulkEvents.Shutdown()
	blockedEvents := events.New(ctx, d.clients.BlockedEvents, "ha-sidecar "+p.name())
	defer blockedEvents.Shutdown()
	d.recorder = recorder
	d.bulkEvents = bulkEvents
	d.namespace = p.namespace

	ownInformers, err := p.newInformers(&d)
	if err != nil {
		return err
	}

	built, tasks, err := build(ctx, d, p.enabled)
	if err != nil {
		return err
	}

	r := &reporter{deps: d, process: p, built: built}
	if err := r.registerGauges(); err != nil {
		return err
	}
	p.debug.built.Store(built)
	p.debug.reporter.Store(r)

	group := runner.NewGroup(ctx, 0) // Run's group has the timeout
	if p.driver != nil {
		p.watchDriver(group, d, built)
		p.watchRights(group, d)
	}

	awaitsRights := p.driver != nil && p.opts.elects()
	p.caches.quietDenials.Store(awaitsRights)

	// The informers outlive the controllers: one that is still starting cannot add its handlers to a stopped informer.
	drained := make(chan struct{})
	group.Go("informers", func(ctx context.Context) error {
		return p.caches.run(extendUntil(ctx, drained), d.shared, ownInformers)
	})
	if p.driver != nil && p.opts.elects() {
		group.Go("blockers", func(ctx context.Context) error { return p.reportBlockers(ctx, p.name(), blockedEvents) })
	}
	if built.monitor != nil && p.opts.elects() && !p.opts.failoverIsOff() {
		group.Go("standby", built.monitor.Observe)
	}

	group.Go("leader", func(ctx context.Context) error {
		defer close(drained)
		if awaitsRights {
			p.awaitRights(ctx, d, built)
		}
		return p.lead(ctx, tasks)
	})
	return group.Wait()
}

// watchDriver keeps the driver connected, and ends the group if the driver changes or is gone.
func (p *process) watchDriver(group *runner.Group, d deps, built *controllers) {
	group.Go("csiclient", p.driver.Run)
	group.Go("driver", func(ctx context.Context) error { return watchFeatures(ctx, p.driver, p.opts, d.builtFor) })
	if !p.opts.elects() {
		return // no other replica could take over
	}

	hasReadyReplica := d.readyReplicaCheck(built)
	group.Go("driver", func(ctx context.Context) error {
		return exitWithoutDriver(ctx, p.driver, p.opts.Leader.LeaseDuration, hasReadyReplica)
	})
}

// newInformers gives d its informers and drivers. It returns the informers that are no part of the factory,
// as far as the enabled controllers use them: the chart grants no access to the others.
func (p *process) newInformers(d *deps) (own map[string]cache.SharedIndexInformer, err error) {
	d.shared = kubecache.NewInformers(d.clients.Work)
	d.drivers = volume.OneDriver(p.name())
	own = map[string]cache.SharedIndexInformer{}

	d.leases, err = kubecache.NewLeaseInformer(d.clients.Work)
	if err != nil {
		return nil, err
	}
	if slices.Contains(p.enabled, controllerHealth) {
		own["Lease"] = d.leases
	}

	if p.driver == nil {
		d.others, err = coverage.NewLeases(d.clients.Work)
		if err != nil {
			return nil, err
		}
		own["Lease (all namespaces)"] = d.others.Informer()
		d.drivers = volume.ClusterDrivers(p.opts.Cluster.driverNames(), d.others.HasSidecar)
	}
	return own, nil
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
		Blocked: func() bool { return len(p.elect.Blockers()) > 0 }, OnForbidden: p.rights.Recheck,
	})
	if err != nil {
		return nil, err
	}

	p.namespace = cmp.Or(p.opts.Leader.Namespace, ownNamespace())
	needsNamespace := p.opts.elects() || slices.Contains(p.enabled, controllerProvisioner)
	if p.namespace == "" && needsNamespace {
		return nil, &UsageError{errors.New("--leader-election-namespace is needed outside a Pod: it holds the leases and the provisioner's journal")}
	}

	if isLeader := standin.FromContext(ctx).IsLeader; isLeader != nil {
		p.elect.set(standInElector{isLeader: isLeader})
		return clients, nil
	}
	return clients, p.prepareElection(clients, leases)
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
