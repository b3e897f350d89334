// Package outage finds the covered pods that are down now, for the status report, the alerts and the history of moves.
// Pods, nodes and health reports decide whether a pod is down; the controllers only explain why. No move depends on
// this package, but the recreation of a StatefulSet's member does.
//
// When a node dies, the Tracker's next check finds each pod on it, and adds what the pod waits for, such as a fence. If
// that wait is late, the outage is shown as blocked, with a remedy. When the pod is replaced, the outage passes to its
// successor. It ends when that pod is Ready, and the Tracker then writes the times into the record of the move.
//
// Which pods are down follows from the objects, and Prometheus keeps the time of their page (ADR 64). The files are:
//
//	down.go        finds the pods that are down, with stuck.go, missing.go, inline.go and the indexes of troubled.go
//	recovery.go    has the rule for when an outage ends, with the facts of owners.go
//	pager.go       has the rules for when it pages, with the facts of maintenance.go and workload.go
//	memory.go      adds what only a running leader knows, which can bring a page forward
//	explain.go     adds the step and what it waits for, with causes.go, localvolumes.go and waits.go
//	describe.go    words the outage, and adds the next step or the remedy that advice.go allows
//	observation.go hands the outages and the records of moves to the history
//	lastmove.go    completes the record of a move, with the times of attaches.go
//	members.go     finds the members that StatefulSets lack because of ha-sidecar
//	leaderless.go  runs all this once, for a command that finds no leader
package outage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/movecache"
	"github.com/ha-sidecar/ha-sidecar/internal/node/controlplane"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	interval       = 2 * time.Second
	requestTimeout = 10 * time.Second
	// attachesKeptFor is how long the time of an attach waits for the record of its move.
	attachesKeptFor = time.Hour
)

// Health reports which volumes fail. The health monitor implements it.
type Health interface {
	Verdicts() []volume.Verdict
}

// Leases reports which nodes fail. nodestate.Leases implements it.
type Leases interface {
	LastHeartbeat(node string) (at time.Time, overdue bool)
	RenewTime(node string) time.Time
	NotRenewing() []string
	Undecided() []string
	Evidence() volume.NodeEvidence
}

// Failover reports which pods use a volume, and why pods have not moved. The failover controller implements it.
type Failover interface {
	PodsUsing(volume.Handle) []*v1.Pod
	Plan() plan.Plan
}

// Config configures a Tracker.
type Config struct {
	Drivers  volume.Drivers
	Health   Health
	Leases   Leases
	Failover Failover
	// Operations returns the moves that are under way.
	Operations func() []move.Progress
	// FenceWaits returns what the fences of all nodes wait for.
	FenceWaits func() []status.Wait
	// StopErasesDisks reports whether a stop of a node's machine would erase its own disks.
	StopErasesDisks func(*v1.Node) bool
	// OptIn is true if failover covers only the pods that ask for it (--failover-scope=opt-in).
	OptIn bool
	// OverridesBudgets is true if a move may delete a pod that a disruption budget keeps (--override-pdb).
	OverridesBudgets bool
	// MayWrite reports whether the process may change objects, which it may while it leads in the mode enforce.
	MayWrite func() bool

	Client    kubernetes.Interface
	Informers informers.SharedInformerFactory
	Recorder  record.EventRecorder
	Registry  metrics.KubeRegistry
	Clock     clock.PassiveClock
}

// Tracker follows each outage from the failure until the pod or its successor is back in the state from before.
type Tracker struct {
	cfg     Config
	pods    corelisters.PodLister
	nodes   corelisters.NodeLister
	volumes corelisters.PersistentVolumeLister
	reader  move.Reader
	// statefulSets and replicaSets have not synced in Read, which runs no informer.
	statefulSets, replicaSets            cache.SharedIndexInformer
	replicaSetsOfClaim, emptyReplicaSets kube.Index[appsv1.ReplicaSet]
	unreadyNodes, nodesHeldFor           kube.Index[v1.Node]
	unreadyPods                          kube.Index[v1.Pod]
	incompleteSets                       kube.Index[appsv1.StatefulSet]
	// nodesInUse returns the names of the nodes that have a pod with a claim, or a VolumeAttachment.
	nodesInUse func() []string
	attaches   attaches
	removed    removedMembers
	// undetected is the reason that is shown for a pod on a failed node if no controller reports a move for it.
	undetected move.Reason

	allPodsOn, controlPlanePods                 kube.Index[v1.Pod]
	podsOn, podsOfClaim                         kube.Index[v1.Pod]
	attachmentsOn, attachmentsOf, attachmentsAt kube.Index[storagev1.VolumeAttachment]
	recorded                                    kube.Index[v1.PersistentVolume]
	nfsReports                                  kube.Index[storagev1.CSINode]
	durations                                   *metrics.HistogramVec
	// last has the outages of the last check, by pod. Only Run replaces it, so that asking changes nothing.
	last atomic.Pointer[map[string]outage]
	// described has them as status shows them.
	described atomic.Pointer[[]status.Outage]
	// checkedAt is the time of that check. It is zero until the second one.
	checkedAt      atomic.Pointer[time.Time]
	missingObjects atomic.Pointer[missingObjects]
}

// outage is a pod that is down.
type outage struct {
	failure
	// pod is the one that the failure hit, or its successor. If gone is set, it no longer exists.
	pod               *v1.Pod
	gone, isSuccessor bool
	// stayed is true if the failure has ended, and the pod was not moved.
	stayed bool
	// hitAt is the time of the last check at which the failure itself, and not just its aftermath, was seen.
	hitAt time.Time
	// relapsed is true if the failure has hit the pod, or its successor, again before either was Ready.
	relapsed bool
	// runsTwice is true if the pod may still write a volume on which Kubernetes has started its successor.
	runsTwice bool
	// bootID is the boot of the pod's node in which runsTwice was last true.
	bootID string
	// showsLate is true if the failure can be older than the first check that finds it, as that of a silent node is.
	showsLate bool
	// wantedAt is when the pod was last seen. It is zero if the pod had ended before the outage was found.
	wantedAt time.Time
	wait     status.Wait
	// failingSince is since when the step has been failing, or zero.
	failingSince time.Time
	// waivedUntil is when the workload of a stuck pod was last shown to be at fault. Only later time counts towards a page.
	waivedUntil time.Time
	// announced is true if a cordon, a pause or a graceful shutdown came before the outage.
	announced bool
	// workloadAtFault is true if the pod's own spec or program keeps it down.
	workloadAtFault bool
}

func (o *outage) isActive() bool { return !o.gone && podstate.IsActive(o.pod) }

// failure is where and when an outage began.
type failure struct {
	node   string
	kind   status.Failure
	since  time.Time
	detail string
	// confirmed is when the health monitor confirmed the failure, or zero.
	confirmed time.Time
	// before is the state that the pod had before the failure. The outage ends when a pod reaches it again.
	before status.PodState
	// inline is the condition of an inline nfs: volume, if that is what fails.
	inline *volume.Condition
}

const byNode = "ha-sidecar/outage/node"

// New requests the informers and registers the histogram.
func New(cfg Config) (*Tracker, error) {
	core := cfg.Informers.Core().V1()
	set := &metricset.Set{}
	pods := core.Pods().Informer()
	attachments := cfg.Informers.Storage().V1().VolumeAttachments().Informer()

	t := &Tracker{
		cfg: cfg, pods: core.Pods().Lister(), nodes: core.Nodes().Lister(),
		volumes: core.PersistentVolumes().Lister(), reader: move.Reader{OptIn: cfg.OptIn}, durations: newDurations(set),
		statefulSets: cfg.Informers.Apps().V1().StatefulSets().Informer(), replicaSets: cfg.Informers.Apps().V1().ReplicaSets().Informer(),
		attaches: attaches{at: map[string]time.Time{}}, removed: removedMembers{byName: map[string]RemovedMember{}}, undetected: move.Unconfirmed,
	}
	t.nodesInUse = func() []string {
		return slices.Concat(pods.GetIndexer().ListIndexFuncValues(byNode), attachments.GetIndexer().ListIndexFuncValues(byNode))
	}
	t.last.Store(new(map[string]outage))
	t.checkedAt.Store(&time.Time{})
	t.missingObjects.Store(&missingObjects{})

	var errs [20]error
	t.podsOn, errs[0] = kube.NewIndex(pods, byNode, indexStatefulPod)
	t.podsOfClaim, errs[1] = kube.PodsByClaim(pods)
	t.attachmentsOn, errs[2] = kube.NewIndex(attachments, byNode, func(va *storagev1.VolumeAttachment) []string { return []string{va.Spec.NodeName} })
	t.recorded, errs[3] = kube.NewIndex(core.PersistentVolumes().Informer(), "ha-sidecar/outage/record", indexRecord)
	errs[4] = set.Register(cfg.Registry)
	t.replicaSetsOfClaim, errs[5] = kube.NewIndex(t.replicaSets, "ha-sidecar/outage/claim", indexClaims)
	t.unreadyNodes, errs[7] = kube.NewIndex(core.Nodes().Informer(), "ha-sidecar/outage/unready", indexUnreadyNode)
	t.unreadyPods, errs[8] = kube.NewIndex(pods, "ha-sidecar/outage/unready", indexUnreadyPod)
	t.reader.Objects, errs[10] = movecache.Objects(cfg.Informers)
	_, errs[11] = attachments.AddEventHandler(kube.OnChange(t.noteAttach))
	t.allPodsOn, errs[12] = kube.PodsByNode(pods)
	t.controlPlanePods, errs[13] = kube.NewIndex(pods, "ha-sidecar/outage/control-plane", controlplane.IndexPod)
	t.attachmentsOf, errs[14] = kube.AttachmentsBySource(attachments)
	t.attachmentsAt, errs[15] = kube.NewCompactIndex(attachments, "ha-sidecar/outage/attachment", indexAttachment)
	t.incompleteSets, errs[9] = kube.NewIndex(t.statefulSets, "ha-sidecar/outage/incomplete", indexIncompleteSet)
	t.emptyReplicaSets, errs[6] = kube.NewIndex(t.replicaSets, "ha-sidecar/outage/empty", indexEmptyReplicaSet)
	t.nodesHeldFor, errs[16] = kube.NewIndex(core.Nodes().Informer(), "ha-sidecar/outage/held", t.indexHeldVolumes)
	_, errs[17] = pods.AddEventHandler(kube.OnChange(t.noteRemoval))
	_, errs[18] = t.statefulSets.AddEventHandler(kube.OnChange(t.noteRemoval))
	t.nfsReports, errs[19] = kube.NewIndex(cfg.Informers.Storage().V1().CSINodes().Informer(), "ha-sidecar/outage/nfs", indexNFSReport)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("creating the tracker of outages: %w", err)
	}
	return t, nil
}

// Run follows the outages until ctx ends.
func (t *Tracker) Run(ctx context.Context) error {
	// The first check comes at once, because a new leader may soon delete the pods that show how well they were. The
	// other controllers may not have read the caches by then, so it does not show that a pod still worked.
	wait.UntilWithContext(ctx, func(ctx context.Context) {
		// A panic must not end a process that moves pods.
		if err := runner.Recover(klog.FromContext(ctx), nil, func() error { return t.check(ctx) }); err != nil {
			klog.FromContext(ctx).V(2).Info("Failed to read events or to complete the history of moves, retrying", "err", err)
		}
	}, interval)
	return nil
}

// find returns the pods that are down now, by namespace and name. It changes nothing that the next check reads.
func (t *Tracker) find() map[string]outage {
	evidence := t.cfg.Leases.Evidence()
	found := t.findDown(evidence)
	t.recall(found, evidence)
	t.dropPlaceholders(found)
	return found
}

// check finds and remembers the outages, and then makes the API requests that follow from them.
func (t *Tracker) check(ctx context.Context) error {
	found := t.find()
	t.described.Store(new(t.explainAll(found)))
	t.attaches.forgetBefore(t.cfg.Clock.Now().Add(-attachesKeptFor))

	before := *t.last.Swap(&found)
	if before == nil {
		return nil
	}

	t.checkedAt.Store(new(t.cfg.Clock.Now()))
	return errors.Join(t.recordInterruptedMoves(ctx), t.recordRemovedMembers(ctx), t.completeRecords(ctx, before, found), t.readMissingObjects(ctx, found))
}

// Snapshot has the pods that are down at one moment.
type Snapshot struct {
	// Outages are sorted, the oldest first.
	Outages []status.Outage
	// Waits has what the move of each one waits for, by the pod's namespace and name.
	Waits map[string]status.Wait
	Timed []Timed
	// Incomplete is true while a new leader cannot know yet whether a node that reads Ready has failed.
	Incomplete bool
}

// Now returns the pods that are down.
func (t *Tracker) Now() Snapshot {
	found := t.find()
	s := Snapshot{Outages: t.explainAll(found), Waits: map[string]status.Wait{}}
	slices.SortFunc(s.Outages, func(a, b status.Outage) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})

	s.Incomplete = slices.ContainsFunc(t.cfg.Leases.Undecided(), t.IsUp)

	for name, o := range found {
		if move.Reason(o.wait.Reason).Row().Effect == move.Delays {
			s.Waits[name] = o.wait
		}
		if t.isTimed(o, t.cfg.Clock.Now()) {
			s.Timed = append(s.Timed, Timed{Namespace: o.pod.Namespace, Workload: t.workloadOf(o), Since: o.since})
		}
	}
	return s
}
