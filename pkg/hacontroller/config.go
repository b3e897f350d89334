package hacontroller

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/trace"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Defaults of the options.
const (
	DefaultReconcileInterval = 10 * time.Second
	DefaultEvictDeadline     = 60 * time.Second
	DefaultEvictGraceMax     = 30 * time.Second
	DefaultFenceTimeout      = 60 * time.Second
	DefaultRequestTimeout    = 10 * time.Second
	DefaultWorkers           = 8
)

// Option configures a controller.
type Option func(hac *HAController)

// LeaderElector reports whether this process is the leader.
type LeaderElector interface{ IsLeader() bool }

// Target is one volume of a closure and the pods that go with it.
type Target = volume.Target

// Targeter decides what to move when a PersistentVolume is reported as failing.
type Targeter interface {
	// Targets returns the current closure of pv, with one Target for each volume. ok is false if
	// pv should not move. Every reconcile calls it until a record is written.
	Targets(pv string) (targets []Target, ok bool)
}

// NodeTargeter is a Targeter that keeps its plans by node, so that the controller need not remember names.
type NodeTargeter interface {
	Targeter
	// TargetsOn returns the current closures that should leave a node. They have no volume in common.
	TargetsOn(node string) [][]Target
}

// WithAttacherName considers only VolumeAttachments of this attacher, which is
// the driver's name. Required with WithTargets, since the hold is named by it.
func WithAttacherName(name string) Option {
	return func(hac *HAController) { hac.drivers = volume.OneDriver(name) }
}

// WithDrivers is WithAttacherName for several drivers, whose volumes may move together.
func WithDrivers(drivers volume.Drivers) Option {
	return func(hac *HAController) { hac.drivers = drivers }
}

// WithEventRecorder sets where events about pods, VolumeAttachments and nodes
// go. Without it there are none.
func WithEventRecorder(ev record.EventRecorder) Option {
	return func(hac *HAController) { hac.recorder = ev }
}

// WithLeaderElector checks leadership before every write. A follower keeps its requests and writes
// nothing.
func WithLeaderElector(el LeaderElector) Option {
	return func(hac *HAController) { hac.elector = el }
}

// WithPodSelector considers only the pods that the label and field selectors of
// opts select. A volume that another pod uses on the same node is refused: it
// must not be detached under that pod.
func WithPodSelector(opts metav1.ListOptions) Option {
	return func(hac *HAController) { hac.podListOptions = opts }
}

// WithReconcileInterval sets the longest time between reconciles of unfinished work. 10 s by default.
func WithReconcileInterval(d time.Duration) Option {
	return func(hac *HAController) { hac.interval = d }
}

// WithTargets lets t decide what to move for each failing name; see the package documentation.
func WithTargets(t Targeter) Option {
	return func(hac *HAController) {
		hac.targeter, _ = t.(NodeTargeter)
		if hac.targeter == nil && t != nil {
			hac.targeter = &requests{targeter: t, byNode: map[string]sets.Set[string]{}}
		}
	}
}

// WithShutdownTrust selects the nodes that count as off by the cloud's shutdown taint. Their pods are moved
// even if there is no Fencer, or it fails or does not answer. volume.TrustShutdownAuto by default.
func WithShutdownTrust(trust volume.ShutdownTrust) Option {
	return func(hac *HAController) { hac.trustShutdown = trust }
}

// WithNodeDeletionTrust counts the machine of a deleted Node as off, for targets with NodeFailed.
func WithNodeDeletionTrust() Option {
	return func(hac *HAController) { hac.trustDeletion = true }
}

// WithDestroyedMachines counts the machine of a deleted Node as off if isDestroyed knows that it can never run again.
func WithDestroyedMachines(isDestroyed func(node string) bool) Option {
	return func(hac *HAController) { hac.isDestroyed = isDestroyed }
}

// WithInformerFactory uses the informers of f, which the caller starts. By default the controller runs
// its own.
func WithInformerFactory(f informers.SharedInformerFactory) Option {
	return func(hac *HAController) {
		hac.factory = f
		hac.ownFactory = false
	}
}

// WithStrictScope checks each pod again, live. It never touches mirror pods, pods of a DaemonSet, pods that
// have opted out and, unless they are annotated ha-sidecar.io/allow-ownerless, pods without a controller.
// One such pod among the targets vetoes its whole closure.
func WithStrictScope() Option {
	return func(hac *HAController) { hac.strict = true }
}

// WithMoveRecords sets status.AnnotationLastMove on the PersistentVolumes of each finished move. It needs
// WithTargets, and the permission to patch them.
func WithMoveRecords() Option {
	return func(hac *HAController) { hac.recordsMoves = true }
}

// WithEvictDeadline sets how long evicted pods of a Ready node have to go
// before the next step. 60 s by default.
func WithEvictDeadline(d time.Duration) Option {
	return func(hac *HAController) { hac.evictDeadline = d }
}

// WithEvictGraceMax caps the grace period of an eviction, which is never below
// 1 s. 30 s by default.
func WithEvictGraceMax(d time.Duration) Option {
	return func(hac *HAController) { hac.evictGraceMax = d }
}

// WithOverridePDB deletes a pod gracefully if a disruption budget has denied its eviction until the deadline.
func WithOverridePDB() Option {
	return func(hac *HAController) { hac.overridePDB = true }
}

// WithOverrideWebhooks extends WithOverridePDB to denials by admission webhooks and policies.
func WithOverrideWebhooks() Option {
	return func(hac *HAController) { hac.overrideWebhooks = true }
}

// WithRecovery sets the check of whether a volume works again on a node, which releasing the hold
// requires. By default a clean, Ready node counts as recovered.
func WithRecovery(recovered func(handle volume.Handle, node string) bool) Option {
	return func(hac *HAController) { hac.recovered = recovered }
}

// WithNodeClean sets the check that a node has no mount or device left of a volume that was fenced at
// heldSince. By default only a reboot proves that.
func WithNodeClean(clean func(handle volume.Handle, node string, heldSince time.Time) bool) Option {
	return func(hac *HAController) { hac.nodeClean = clean }
}

// WithNodeRenewed sets the check for failed nodes that have renewed their Leases since. No move begins for such a node's
// failure, although its Ready condition stays Unknown until the kubelet's next status update.
func WithNodeRenewed(renewed func(ctx context.Context, node string) (bool, error)) Option {
	return func(hac *HAController) { hac.nodeRenewed = renewed }
}

// WithNodeFailed sets the check for nodes that have failed but are still Ready. Their pods are fenced
// instead of evicted. Every reconcile calls it, and it must not use a cache.
func WithNodeFailed(failed func(ctx context.Context, node string) (bool, error)) Option {
	return func(hac *HAController) { hac.nodeFailed = failed }
}

// WithFenceTimeout bounds one call of Fencer.Fence. 60 s by default.
func WithFenceTimeout(d time.Duration) Option {
	return func(hac *HAController) { hac.fenceTimeout = d }
}

// WithRegistry registers the metrics of the controller on r.
func WithRegistry(r metrics.KubeRegistry) Option {
	return func(hac *HAController) { hac.registry = r }
}

// WithClock replaces the clock that deadlines and backoffs are measured by.
func WithClock(c clock.WithTicker) Option {
	return func(hac *HAController) { hac.clock = c }
}

// WithWorkers sets how many nodes are worked on at a time. 8 by default.
func WithWorkers(n int) Option {
	return func(hac *HAController) { hac.workers = n }
}

// WithTracer records a span for each failover, with an event for each milestone.
func WithTracer(t trace.Tracer) Option {
	return func(hac *HAController) { hac.tracer = t }
}

// WithObserver is called with every step of every operation, once each, from the
// goroutine that took it. It must not block.
func WithObserver(observe func(StepEvent)) Option {
	return func(hac *HAController) { hac.observer = observe }
}
