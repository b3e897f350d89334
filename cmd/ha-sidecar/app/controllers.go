package app

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"
	"go.opentelemetry.io/otel/trace"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/failover"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/networkfence"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/replacer"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/toleration"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/feature"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/internal/report/survey"
	"github.com/ha-sidecar/ha-sidecar/pkg/attach"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Controller names, as used by --controllers and in logs.
const (
	controllerProvisioner = "provisioner"
	controllerAttacher    = "attacher"
	controllerResizer     = "resizer"
	controllerSnapshotter = "snapshotter"
	controllerHealth      = "health"
	controllerFailover    = "failover"
	controllerCoverage    = "coverage"
)

// need is what a process must have to run a controller. Zero is nothing.
type need int

const (
	// needsDriver marks a controller that needs the socket of a driver.
	needsDriver need = iota + 1
	// needsCluster marks a controller that runs only in ha-sidecar cluster.
	needsCluster
)

// descriptor is a row of controllerTable. name and build are required. So is withoutService, for a controller that runs
// beside a driver.
type descriptor struct {
	name  string
	needs need
	// optIn keeps the controller out of "*". Every new one has it: an upgrade must not wait for a lease that an upstream
	// sidecar holds.
	optIn bool
	// perNode is true if the controller can run with --node-deployment.
	perNode bool
	// build creates the controller. It must request its informers now, so that they sync before the election.
	build    func(context.Context, deps, *controllers) ([]task, error)
	addFlags func(*Options, *pflag.FlagSet)
	validate func(*Options, *flagErrors)
	// rights are the permissions that the controller needs in every mode. ha-sidecar status checks them.
	rights []permissions.Right
	// legacyLease is the lease of the sidecar that the controller replaces; %s is the driver's name.
	// Holding it keeps that sidecar from acting.
	legacyLease string
	// replaces names that sidecar.
	replaces string
	// debugPage is served at debugPath.
	debugPath string
	debugPage func(*controllers, *http.Request) (any, error)
	// withoutService is logged if the driver has no controller service.
	withoutService string
}

// controllerTable lists the controllers. They are built, and their leases
// acquired, in this order. A controller comes after those that its build function uses.
var controllerTable = []descriptor{
	{
		name: controllerProvisioner, needs: needsDriver, perNode: true, build: buildProvisioner, rights: permissions.Provisioner,
		addFlags: (*Options).addProvisionerFlags, validate: (*Options).validateProvisioner,
		legacyLease: "%s", replaces: "external-provisioner",
		debugPath: "/debug/provisioner", debugPage: showProvisioner,
		withoutService: "creates and deletes no volumes",
	},
	{
		name: controllerAttacher, needs: needsDriver, build: buildAttacher, rights: permissions.Attacher,
		addFlags: (*Options).addAttacherFlags, validate: (*Options).validateAttacher,
		legacyLease: "external-attacher-leader-%s", replaces: "external-attacher",
		debugPath: "/debug/attach", debugPage: showAttach,
		withoutService: "marks VolumeAttachments as attached without calling the driver",
	},
	{
		name: controllerHealth, build: buildHealth, rights: permissions.Health,
		addFlags: (*Options).addHealthFlags, validate: (*Options).validateHealth,
		legacyLease: "external-health-monitor-leader-%s", replaces: "external-health-monitor-controller",
		debugPath: "/debug/health", debugPage: showHealth,
		withoutService: "cannot poll the driver, and relies on the reports of nodes",
	},
	{
		name: controllerResizer, needs: needsDriver, optIn: true, build: buildResizer, rights: permissions.Resizer,
		addFlags: (*Options).addResizerFlags, validate: (*Options).validateResizer,
		legacyLease: "external-resizer-%s", replaces: "external-resizer",
		withoutService: "can only hand expansions to the kubelets",
	},
	{
		name: controllerSnapshotter, needs: needsDriver, optIn: true, perNode: true, build: buildSnapshotter, rights: permissions.Snapshotter,
		addFlags: (*Options).addSnapshotterFlags, validate: (*Options).validateSnapshotter,
		legacyLease: "external-snapshotter-leader-%s", replaces: "external-snapshotter",
		withoutService: "creates and deletes no snapshots",
	},
	{
		name: controllerCoverage, needs: needsCluster, build: buildCoverage, rights: permissions.Coverage,
	},
	{
		name: controllerFailover, build: buildFailover,
		addFlags: (*Options).addFailoverFlags, validate: (*Options).validateFailover,
		debugPath: "/debug/failover", debugPage: showFailover,
		withoutService: "cannot fence, and moves pods only by eviction",
	},
}

// allControllers returns controllerTable with the controllers of the machine fences. They come before failover,
// which uses them.
func allControllers() []descriptor {
	at := slices.IndexFunc(controllerTable, func(row descriptor) bool { return row.name == controllerFailover })
	return slices.Concat(controllerTable[:at], fenceControllers(), controllerTable[at:])
}

// rows returns the controllers that this kind of process can run.
func (o *Options) rows() []descriptor {
	lacks := needsCluster
	if o.Cluster.Enabled {
		lacks = needsDriver
	}
	return slices.DeleteFunc(allControllers(), func(row descriptor) bool { return row.needs == lacks })
}

func (o *Options) controllerNames() (names []string) {
	for _, row := range o.rows() {
		names = append(names, row.name)
	}
	return names
}

// descriptors returns the rows of the named controllers, in the table's order.
func descriptors(names []string) []descriptor {
	return slices.DeleteFunc(allControllers(), func(row descriptor) bool { return !slices.Contains(names, row.name) })
}

// enabled returns the controllers that --controllers selects, or why those cannot run together.
func (o *Options) enabled() ([]string, error) {
	if slices.Contains(o.Controllers, controllerNode) {
		if len(o.Controllers) > 1 || o.NodeDeployment.Enabled {
			return nil, errors.New("--controllers: nodecontroller runs alone: give it a process of its own, without --node-deployment")
		}
		return o.Controllers, nil
	}

	known := strings.Join(o.controllerNames(), ", ")
	for _, s := range o.Controllers {
		if name := strings.TrimPrefix(s, "-"); s != "*" && !slices.Contains(o.controllerNames(), name) {
			return nil, fmt.Errorf("--controllers: no controller %q; choose from %s", name, known)
		}
	}

	var enabled []string
	for _, row := range o.rows() {
		if kube.ControllerEnabled(o.Controllers, row.name, row.optIn) {
			enabled = append(enabled, row.name)
		}
	}

	switch {
	case o.NodeDeployment.Enabled:
		return onlyPerNode(o.Controllers, enabled)
	case len(enabled) == 0:
		return nil, fmt.Errorf("--controllers=%s runs nothing; choose from %s, or begin with *, to run all but the disabled ones", strings.Join(o.Controllers, ","), known)
	case slices.Contains(enabled, controllerFailover) && !slices.Contains(enabled, controllerHealth):
		return nil, errors.New("--controllers: failover needs health, whose verdicts it acts on")
	}
	return enabled, nil
}

// deps are the shared dependencies of the controllers.
type deps struct {
	opts *Options
	// driver is nil in ha-sidecar cluster.
	driver  *csiclient.Client
	drivers volume.Drivers
	// others has the Leases of all namespaces, which show the other ha-sidecars and the csi-attachers. It is nil beside a driver.
	others  *coverage.Leases
	clients *kube.Clients
	shared  informers.SharedInformerFactory
	// leases has the heartbeats of the nodes.
	leases   cache.SharedIndexInformer
	recorder record.EventRecorder
	// bulkEvents records routine events at a low rate.
	bulkEvents record.EventRecorder
	registry   metrics.KubeRegistry
	leader     leadership
	tracer     trace.Tracer
	// node is nil without --node-deployment.
	node *node
	// namespace holds the leases and the journal.
	namespace string
	started   time.Time
	// builtFor are the driver's features at startup, for which the controllers are built.
	builtFor driverFeatures
	// order decides which calls to the driver may run on one volume at the same time. It is nil unless the resizer or the
	// snapshotter runs.
	order *order.Table
}

// build creates the enabled controllers and returns the tasks that the leader runs.
func build(ctx context.Context, d deps, enabled []string) (*controllers, []task, error) {
	var tasks []task
	c := &controllers{}
	if slices.Contains(enabled, controllerResizer) || slices.Contains(enabled, controllerSnapshotter) {
		d.order = order.New(map[order.Kind]time.Duration{order.Publish: d.opts.resizerCalls().Timeout, order.Unpublish: d.opts.snapshotterCalls().Timeout})
	}

	for _, row := range descriptors(enabled) {
		more, err := row.build(ctx, d, c)
		if err != nil {
			return nil, nil, fmt.Errorf("creating the %s controller: %w", row.name, err)
		}
		if len(more) > 0 {
			c.running = append(c.running, row.name)
		}
		tasks = append(tasks, more...)
	}

	if c.surveyor != nil {
		tasks = append(tasks, denialsTask(d, enabled, c))
	}
	return c, tasks, nil
}

// controllers gives the controllers and debug pages access to each other. A disabled controller is nil.
type controllers struct {
	// running names the enabled controllers that have something to run.
	running []string

	attacher    *attach.Controller
	monitor     *health.Monitor
	leases      *nodestate.Leases
	features    *feature.Supervisor
	decider     *failover.Controller
	provisioner *provisioning
	mover       *hacontroller.HAController
	replacer    *replacer.Controller
	tolerations *toleration.Controller
	outages     *outage.Tracker
	surveyor    *survey.Surveyor
	// fences are in the order in which they are tried.
	fences []fence
	// network and power are two of them, or nil. Other controllers ask them about whole nodes.
	network *networkfence.Fencer
	power   *powerfence.Controller
	// classes knows which fence each StorageClass declares. It is nil beside a driver.
	classes *classfence.Classes
	// testResults has the results of fence test. It is nil in a process that can have no storage fence.
	testResults *classfence.Proofs
	// denials is the result of the last check of the permissions, or nil before the first.
	denials atomic.Pointer[[]permissions.Denial]
	// mayPatchPods is true if tolerations is not nil, and has the right that it needs.
	mayPatchPods atomic.Bool
}

// clean reports whether no publish or unpublish call can still take effect. Other calls do not matter
// for a handover: see docs/adr/0016.
func (c *controllers) clean() bool { return c == nil || c.attacher == nil || c.attacher.Clean() }
