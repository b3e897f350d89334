package failover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/events"
	"github.com/ha-sidecar/ha-sidecar/internal/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// settle is how long informer events are collected before the next look.
	settle = 50 * time.Millisecond
	// sendAgain is when a name goes out once more that is still to be moved, in
	// case its receiver gave up on it.
	sendAgain = time.Minute
)

// Controller decides again whenever something relevant changes.
type Controller struct {
	cfg       Config
	gatherer  *gatherer
	announcer *announcer
	metrics   *failoverMetrics
	pokes     *pokes
	started   time.Time
	memory    Memory
	// sent is when a PersistentVolume's name was sent last.
	sent map[string]time.Time
	// logged has the action and reason that were last logged and counted, by node and handle.
	logged events.Dedup[string, string]

	// mu guards what others ask for.
	mu      sync.Mutex
	running bool
	last    Decision
	// moves are the closures to be moved, one for each node, by PersistentVolume.
	moves map[string][]Closure
}

// New validates the configuration and takes the informers; the caller starts
// them. It registers handlers and metrics, and starts nothing.
func New(cfg Config) (*Controller, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("configuring failover: %w", err)
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.RealClock{}
	}
	c := &Controller{cfg: cfg, announcer: newAnnouncer(cfg.Recorder)}
	var err error
	if c.metrics, err = newMetrics(cfg.Registry); err != nil {
		return nil, err
	}
	if c.gatherer, err = newGatherer(cfg.DriverName, cfg.Informers); err != nil {
		return nil, err
	}
	if c.pokes, err = newPokes(cfg.Informers); err != nil {
		return nil, err
	}
	return c, nil
}

// Run decides until ctx ends, and returns once its goroutines have. The
// hold-off starts with it.
func (c *Controller) Run(ctx context.Context) error {
	logger := klog.FromContext(ctx).WithName("failover")
	ctx = klog.NewContext(ctx, logger)
	if c.cfg.Mode == ModeOff {
		logger.Info("Failover is switched off")
		<-ctx.Done()
		return nil
	}
	c.started = c.cfg.Clock.Now()
	if !cache.WaitForCacheSync(ctx.Done(), c.pokes.synced...) {
		return nil
	}
	logger.Info("Started", "mode", c.cfg.Mode, "fence", c.cfg.Fence, "holdOff", c.cfg.HoldOff)
	c.keep(true, Decision{})
	defer c.keep(false, Decision{})
	c.loop(ctx)
	return nil
}

// loop looks at once when a verdict changes, and shortly after an object did. In
// between it sends what is to be moved, which a slow receiver does not hold up.
func (c *Controller) loop(ctx context.Context) {
	timer := c.cfg.Clock.NewTimer(0)
	defer timer.Stop()
	var due time.Time
	var unsent []string
	for {
		var failing chan<- string
		var name string
		if len(unsent) > 0 {
			failing, name = c.cfg.Failing, unsent[0]
		}
		select {
		case <-ctx.Done():
			return
		case failing <- name:
			unsent = unsent[1:]
			continue
		case <-c.cfg.Verdicts.Changed():
		case <-timer.C():
		case <-c.pokes.c:
			soon := c.cfg.Clock.Now().Add(settle)
			if due.IsZero() || soon.Before(due) {
				due = soon
				timer.Reset(settle)
			}
			continue
		}
		due, unsent = c.reconcile(ctx, unsent)
		timer.Stop()
		if !due.IsZero() {
			timer.Reset(max(due.Sub(c.cfg.Clock.Now()), settle))
		}
	}
}

// reconcile decides once and reports the outcome. It returns when to decide again, and
// the names that are to be sent then, of which unsent were to be sent before. Where it
// fails, nothing is to be moved but what has begun.
func (c *Controller) reconcile(ctx context.Context, unsent []string) (due time.Time, names []string) {
	err := runner.Recover(klog.FromContext(ctx), c.metrics.panics, func() error {
		now := c.cfg.Clock.Now()
		d := Decide(c.gatherer.gather(c.cfg.Policy, c.started, c.cfg.Verdicts.Verdicts(), c.memory), now)
		c.memory = d.Memory
		c.metrics.seen(d, c.cfg.Clock.Since(now))
		before := c.moves
		c.keep(true, d)
		c.pokes.watch(d)
		c.tell(ctx, d)
		c.announcer.announce(c.cfg.Mode, d, now)
		c.announcer.breaker(c.cfg.DriverName, c.gatherer.driverUID(), d.Brake)
		due, names = d.Look, c.toSend(d, unsent, before, now)
		if again := now.Add(events.RepeatAfter); len(d.Answers) > 0 && (due.IsZero() || again.Before(due)) {
			due = again
		}
		return nil
	})
	if err == nil {
		return due, names
	}
	klog.FromContext(ctx).Error(err, "Failed to decide, looking again later")
	c.keep(true, Decision{})
	return c.cfg.Clock.Now().Add(lookAgain), nil
}

// keep makes d the answer to questions from now on.
func (c *Controller) keep(running bool, d Decision) {
	moves := map[string][]Closure{}
	for _, a := range d.Answers {
		if a.Action == ActionMove && c.cfg.Mode == ModeEnforce {
			moves[a.PV] = append(moves[a.PV], a.Closure)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running, c.last, c.moves = running, d, moves
}

// toSend lists the names of what is to be moved and was not sent yet, or long ago, in
// case its receiver gave up on it. One name speaks for a closure; it is sent anew when
// more belongs to that than before.
func (c *Controller) toSend(d Decision, unsent []string, before map[string][]Closure, now time.Time) (names []string) {
	sent := map[string]time.Time{}
	for _, a := range d.Answers {
		if a.Action == ActionMove && a.Lead && c.cfg.Mode == ModeEnforce {
			sent[a.PV] = c.sent[a.PV]
		}
	}
	for _, pv := range slices.Sorted(maps.Keys(sent)) {
		more := !uidsOf(before[pv]).IsSuperset(uidsOf(c.moves[pv]))
		if more || now.Sub(sent[pv]) >= sendAgain || slices.Contains(unsent, pv) {
			names = append(names, pv)
			sent[pv] = now
		}
	}
	c.sent = sent
	return names
}

// uidsOf are the UIDs of all that is to be moved, pods and VolumeAttachments.
func uidsOf(closures []Closure) sets.Set[types.UID] {
	uids := sets.New[types.UID]()
	for _, c := range closures {
		for _, p := range c.Pods {
			uids.Insert(p.UID)
		}
		for _, v := range c.Volumes {
			uids.Insert(v.AttachmentUID)
		}
	}
	return uids
}

// tell logs and counts every answer once until it changes.
func (c *Controller) tell(ctx context.Context, d Decision) {
	logger := klog.FromContext(ctx)
	current := map[string]bool{}
	for _, a := range d.Answers {
		key := a.Key.Node + "/" + string(a.Key.Handle)
		current[key] = true
		primary := a.Primary()
		if !c.logged.Changed(key, string(a.Action)+"/"+string(primary.Code)) {
			continue
		}
		c.metrics.decisions.WithLabelValues(string(a.Action), string(primary.Code)).Inc()
		logger.Info("Decided", "action", a.Action, "reason", primary.Code, "message", primary.Message,
			"volumeHandle", a.Key.Handle, "node", a.Key.Node, "persistentVolume", a.PV,
			"pods", len(a.Closure.Pods), "volumes", len(a.Closure.Volumes))
	}
	c.logged.ForgetFunc(func(key, _ string) bool {
		if !current[key] {
			logger.Info("Settled, nothing is left to decide", "key", key)
		}
		return !current[key]
	})
}

// Targets returns the closure of a volume that is to be moved, one target per
// VolumeAttachment; a volume that fails from several nodes has one closure on each, and
// its targets name their nodes. It returns false where the volume is not (any more) to
// be moved: the verdict has recovered, the closure has come under a veto, too many nodes
// fail.
func (c *Controller) Targets(pv string) ([]volume.Target, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var targets []volume.Target
	for _, closure := range c.moves[pv] {
		targets = append(targets, closure.Targets()...)
	}
	return targets, len(targets) > 0
}

// TargetsOf is Targets for many volumes. What is not to be moved is missing from the
// answer.
func (c *Controller) TargetsOf(pvs []string) map[string][]volume.Target {
	all := map[string][]volume.Target{}
	for _, pv := range pvs {
		if targets, ok := c.Targets(pv); ok {
			all[pv] = targets
		}
	}
	return all
}

// Cleared reports whether the node may have the volume again though it is still
// suspected: the volume failed from many nodes at once, and a pod that was moved off this
// one runs with it elsewhere.
func (c *Controller) Cleared(handle volume.Handle, node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, ok := c.last.Memory.Cleared[volume.Key{Handle: handle, Node: node}]
	return ok
}

// errNotRunning is why there is no answer outside Run.
var errNotRunning = errors.New("failover is not running")

// Decisions returns the last decision, for people.
func (c *Controller) Decisions() Decision {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.last
	d.Answers = slices.Clone(d.Answers)
	d.Memory = Memory{}
	return d
}

// Explain returns the answers that concern a pod.
func (c *Controller) Explain(namespace, name string) ([]Answer, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.running {
		return nil, errNotRunning
	}
	var answers []Answer
	for _, a := range c.last.Answers {
		if slices.ContainsFunc(a.Closure.Pods, func(p PodRef) bool { return p.Namespace == namespace && p.Name == name }) {
			answers = append(answers, a)
		}
	}
	return answers, nil
}
