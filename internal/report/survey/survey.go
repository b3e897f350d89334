// Package survey finds out which pods a failure would move, and answers ha-sidecar status on the leader. It reads the
// caches, and writes nothing but events.
//
// A survey asks failover what it would do with each stateful pod if its node died or lost the path to its storage. It
// lowers that forecast if something would keep the move from succeeding, such as a PodDisruptionBudget or a webhook
// on the same node. The result is kept for the gauges and for status until the next survey, or until an object on
// the pod's node changes. Each request adds what is down at that moment.
//
// The files are:
//
//	survey.go       repeats the survey of all pods and settings, which the gauges of metrics.go show
//	changes.go      renews the forecasts of the nodes that change between two surveys
//	pods.go         weakens failover's forecast by the caveats of the fences, the dependencies and the node monitor
//	budgets.go      weakens it by the evictions that disruption budgets would deny
//	ordinals.go     weakens it by the order in which a StatefulSet recreates its pods
//	annotations.go  finds settings that have no effect
//	plugins.go      finds node plugins that a hold would keep off a node
//	blocked.go      finds nodes that the storage refuses, and drivers that cause that
//	copies.go       finds StorageClasses that keep a volume on one node
//	down.go         adds the pods that are down now, and the overdue waits
//	report.go       answers a request with that, the nodes and the moves
//	pastmoves.go    reads the records of the moves that have ended
//	events.go       records the forecast on the pods that ask for it
//	preview.go      makes some of these checks for init, before ha-sidecar runs
package survey

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/movecache"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/internal/report/dependency"
	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// minInterval is the shortest pause between two periodic surveys.
	minInterval = time.Minute
	// restFactor is the ratio of the pause to the survey before it, so that the periodic surveys run for at most
	// half a percent of the time. Their garbage collection comes on top.
	restFactor = 200
	// onRequestWithin is how long the last survey may have taken if a request is to get a new one.
	onRequestWithin = time.Second
	// retryInterval is the pause while failover is not running yet.
	retryInterval = time.Second
)

// Failover forecasts the moves, and reports why pods have not moved. The failover controller implements it.
type Failover interface {
	// Forecast fails while the controller is not running, and once ctx ends.
	Forecast(ctx context.Context, nodes []string) ([]status.Pod, error)
	Plan() plan.Plan
}

// Config configures a Surveyor. All fields are required.
type Config struct {
	Drivers  volume.Drivers
	Failover Failover
	// Operations returns the moves that are under way.
	Operations func() []move.Progress
	// Unmonitored explains why no node monitor checks a node, or returns "".
	Unmonitored func(node string) string
	// Dependencies checks what the moves need of the cluster.
	Dependencies func(context.Context) dependency.Result
	// Problems returns the problems of the process itself: of its settings, its permissions and its driver.
	Problems func() []status.Problem
	// ProcessCaveats returns what those problems do to the forecasts. They apply at once, without a new survey.
	ProcessCaveats func() []move.Check
	// Caveats returns the checks of the fences, for one round of forecasts.
	Caveats func() []move.Check
	// Outages returns the pods that are down, and what the move of each one waits for.
	Outages func() outage.Snapshot
	// FenceWaits returns what the fences of all nodes wait for.
	FenceWaits func() []status.Wait
	// MovedLastHour counts the volumes whose last move has ended within the hour.
	MovedLastHour func() int
	// Subjects returns a lookup, valid for one answer, of the facts about a node that choose the wording of its remedies.
	Subjects func() func(node string) move.Subject

	// Holds explains why each hold lasts.
	Holds func() []status.Wait

	// LacksRightToPatchPods is true if no pod can be stopped by its deadline. It may be nil.
	LacksRightToPatchPods func() bool
	// PreventsSecondWriter reports whether Kubernetes would be kept from replacing a pod while its machine answers. It may
	// be nil.
	PreventsSecondWriter func(*v1.Pod, move.Fate) bool
	// Observes is true if ha-sidecar only reports what it would do, and moves no pod.
	Observes bool
	// DriverReports is true if the driver's own reports move pods, so that a lost path needs no node monitor.
	DriverReports bool
	// OverridesBudgets is true if a pod is deleted when a PodDisruptionBudget denies its eviction (--override-pdb).
	OverridesBudgets bool

	// LowerOrdinalStopped names the pod that keeps a StatefulSet from recreating this one, or returns "".
	LowerOrdinalStopped func(*v1.Pod) string
	// Informers is started by the caller.
	Informers informers.SharedInformerFactory
	Recorder  record.EventRecorder
	Registry  metrics.KubeRegistry
	Clock     clock.Clock
}

// Surveyor knows which pods are protected.
type Surveyor struct {
	cfg                                                           Config
	pods, nodes, claims, volumes, namespaces, csiDrivers, classes cache.Store
	statefulSets, budgets                                         cache.Store
	volumesOf                                                     movecache.VolumeLookup
	reader                                                        move.Reader
	// dependencies has the last result of Config.Dependencies, or nil.
	dependencies atomic.Pointer[dependency.Result]
	// surveying lets only one survey run at a time.
	surveying sync.Mutex
	running   atomic.Bool
	// last is nil before the first survey, and after Run.
	last atomic.Pointer[survey]
	// changes has the nodes whose forecasts are outdated. They are noted only while tracksChanges is set.
	changes       changes
	tracksChanges atomic.Bool
	// breaker is the state of the circuit breaker that the forecasts assume. Only Run uses it.
	breaker string
	// broughtForward is when a survey last began early because most nodes had changed. Only Run uses it.
	broughtForward time.Time
	// recorded has the last forecast that each pod got as an event.
	recorded events.Dedup[types.UID, string]
}

// survey is what is known about all pods and settings at one time.
type survey struct {
	// at is when the oldest part of it was found.
	at   time.Time
	took time.Duration
	pods []status.Pod
	// protection leaves out the pods of other installations, so that the gauges of all can be summed.
	protection status.Protection
	problems   []status.Problem
	attachers  []status.Attacher
}

// New requests the informers and registers the gauges.
func New(cfg Config) (*Surveyor, error) {
	s := newSurveyor(cfg)
	objects, err := movecache.Objects(cfg.Informers)
	if err != nil {
		return nil, fmt.Errorf("indexing the pods of the survey: %w", err)
	}
	s.reader = move.Reader{Objects: objects}

	if err := cfg.Registry.CustomRegister(newCollector(s)); err != nil {
		return nil, fmt.Errorf("registering the gauges of the survey: %w", err)
	}
	if err := s.watchChanges(); err != nil {
		return nil, fmt.Errorf("watching for changes of the forecast: %w", err)
	}
	return s, nil
}

func newSurveyor(cfg Config) *Surveyor {
	core := cfg.Informers.Core().V1()
	storage := cfg.Informers.Storage().V1()
	return &Surveyor{
		cfg: cfg, pods: core.Pods().Informer().GetStore(), nodes: core.Nodes().Informer().GetStore(),
		claims: core.PersistentVolumeClaims().Informer().GetStore(), volumes: core.PersistentVolumes().Informer().GetStore(),
		namespaces: core.Namespaces().Informer().GetStore(), csiDrivers: storage.CSIDrivers().Informer().GetStore(),
		classes: storage.StorageClasses().Informer().GetStore(), volumesOf: movecache.Volumes(cfg.Informers),
		statefulSets: cfg.Informers.Apps().V1().StatefulSets().Informer().GetStore(), budgets: cfg.Informers.Policy().V1().PodDisruptionBudgets().Informer().GetStore(),
	}
}

// Run surveys until ctx ends.
func (s *Surveyor) Run(ctx context.Context) error {
	defer s.last.Store(nil)
	s.running.Store(true)
	defer s.running.Store(false)
	defer s.tracksChanges.Store(false)

	if !cache.WaitFor(ctx, "", s.cfg.Informers.Policy().V1().PodDisruptionBudgets().Informer().HasSyncedChecker()) {
		return nil
	}

	for ctx.Err() == nil {
		s.noteBreaker()
		s.changes.clear()
		s.tracksChanges.Store(true)
		pause := s.surveyOnce(ctx)
		s.tracksChanges.Store(pause > minInterval)
		s.updateFor(ctx, pause)
	}
	return nil
}

// updateFor fills the pause between two surveys with updates, if changes are tracked. It ends early if most nodes have changed.
func (s *Surveyor) updateFor(ctx context.Context, pause time.Duration) {
	next := s.cfg.Clock.After(pause)
	interval := minUpdateInterval
	for {
		var due <-chan time.Time
		if s.tracksChanges.Load() {
			due = s.cfg.Clock.After(interval)
		}
		select {
		case <-ctx.Done():
			return
		case <-next:
			return
		case <-due:
		}

		s.noteBreaker()
		if s.needsSurvey() {
			s.broughtForward = s.cfg.Clock.Now()
			return
		}

		began := s.cfg.Clock.Now()
		_ = runner.Recover(klog.FromContext(ctx), nil, func() error { // it logs the panic
			s.noteBudgets()
			if updated := s.update(ctx); updated {
				s.recordForecasts(s.last.Load())
			}
			return nil
		})
		interval = max(minUpdateInterval, updateRestFactor*s.cfg.Clock.Since(began))
	}
}

// surveyOnce makes a survey, and returns the pause before the next one. It recovers from a panic, which would otherwise
// end the process that moves pods.
func (s *Surveyor) surveyOnce(ctx context.Context) (pause time.Duration) {
	err := runner.Recover(klog.FromContext(ctx), nil, func() error {
		if refreshed := s.refresh(ctx); !refreshed {
			pause = retryInterval
			return nil
		}

		// The pause grows with the survey's duration, or the surveys of a large cluster would keep the leader busy.
		pause = max(minInterval, restFactor*s.last.Load().took)
		s.recordForecasts(s.last.Load())
		return nil
	})
	if err != nil {
		return minInterval
	}
	return pause
}

// refresh makes a new survey. It fails while failover is not running.
func (s *Surveyor) refresh(ctx context.Context) (ok bool) {
	// This waits for the API server, which must neither hold the lock nor count as the survey's cost.
	found := s.cfg.Dependencies(ctx)

	s.surveying.Lock()
	defer s.surveying.Unlock()
	s.dependencies.Store(&found)

	next := &survey{at: s.cfg.Clock.Now()}
	var err error
	next.pods, err = s.forecast(ctx, slices.Sorted(slices.Values(s.nodes.ListKeys())))
	if err != nil {
		klog.FromContext(ctx).V(4).Info("Not surveying the pods yet, because failover gives no forecast", "err", err)
		return false
	}

	next.protection = s.count(next.pods)
	next.attachers = found.Attachers
	next.problems = limitProblems(slices.Concat(found.Problems, s.checkUnmountable(), s.checkDriverFencing(), s.checkCopies(), s.checkPlugins(), s.checkAnnotations()))
	next.took = s.cfg.Clock.Since(next.at)
	s.last.Store(next)
	klog.FromContext(ctx).V(5).Info("Surveyed the pods", "pods", len(next.pods), "took", next.took)
	return true
}

// list returns the objects of a store.
func list[T any](store cache.Store) []*T {
	all := store.List()
	typed := make([]*T, len(all))
	for i, obj := range all {
		typed[i], _ = obj.(*T)
	}
	return typed
}

// get returns an object of a store, or nil.
func get[T any](store cache.Store, key string) *T {
	obj, _, _ := store.GetByKey(key) // a store does not fail
	typed, _ := obj.(*T)
	return typed
}

// maxProblems is how many problems of one code a survey keeps.
const maxProblems = 50

// limitProblems bounds the number and size of problems, which the users of any namespace can cause. Each code has its own
// limit, and so do its warnings, so that many problems of one kind hide no other.
func limitProblems(problems []status.Problem) (kept []status.Problem) {
	counts := map[status.Problem]int{}
	for _, p := range problems {
		kind := status.Problem{Code: p.Code, Warning: p.Warning}
		counts[kind]++
		if counts[kind] <= maxProblems {
			p.Message = text.Truncate(p.Message, text.MaxMessage)
			kept = append(kept, p)
		}
	}
	return kept
}
