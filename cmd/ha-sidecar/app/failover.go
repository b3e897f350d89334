package app

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/confirmation"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/failover"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// FailoverOptions configure failover and hacontroller.
type FailoverOptions struct {
	Mode            string
	Fence           string
	MaxFailingNodes string
	MaxSilentNodes  string
	// Policy holds the flags that need no parsing.
	Policy           plan.Policy
	EvictDeadline    time.Duration
	EvictGraceMax    time.Duration
	RequireProof     bool
	OverridePDB      bool
	OverrideWebhooks bool
	// NodeFailure is how soon a node counts as failed. nodestate.ParseSilence reads it.
	NodeFailure string
	// ReconnectTimeout is how long a node whose machine still answers gets to come back after its Ready became Unknown.
	ReconnectTimeout time.Duration
}

func (o *Options) addFailoverFlags(fs *pflag.FlagSet) {
	f := &o.Failover
	o.addStorageFenceFlags(fs)
	fs.StringVar(&f.MaxFailingNodes, "max-failing-nodes", f.MaxFailingNodes, "circuit breaker: number or percentage of nodes that may fail at once")
	fs.StringVar(&f.MaxSilentNodes, "max-silent-nodes", f.MaxSilentNodes, "the same for nodes that answer nothing, as in a lost rack; below half")
	fs.DurationVar(&f.Policy.StormCooldown, "storm-cooldown", f.Policy.StormCooldown, "pause of the open circuit breaker before a trial move")
	fs.DurationVar(&f.Policy.HoldOff, "hold-off", f.Policy.HoldOff, "pause after a start or change of leader; must cover the old --timeout; unless it is raised, a former standby fences a dead node at once")
	fs.IntVar(&f.Policy.MovesPerMinute, "moves-per-minute", f.Policy.MovesPerMinute, "most pods moved per minute")
	b := &f.Policy.Backoff
	fs.IntVar(&b.Free, "workload-free-moves", b.Free, "consecutive moves of a workload without backoff")
	fs.DurationVar(&b.Initial, "workload-backoff-initial", b.Initial, "first backoff between further moves; doubles")
	fs.DurationVar(&b.Max, "workload-backoff-max", b.Max, "longest backoff between moves of a workload")
	fs.DurationVar(&f.EvictDeadline, "evict-deadline", f.EvictDeadline, "how long evicted pods on a Ready node may take to stop")
	fs.DurationVar(&f.EvictGraceMax, "evict-grace-max", f.EvictGraceMax, "longest grace period of evicted pods")
	fs.StringVar(&f.NodeFailure, "node-failure", f.NodeFailure, "how soon a node counts as failed: notready, when Kubernetes gives it up; or after a silence of at least 5s, such as 20s; lease is 10s")
	fs.StringVar((*string)(&f.Policy.TrustShutdown), "trust-shutdown-taint", string(f.Policy.TrustShutdown), "whether the cloud's shutdown taint means off: auto (unless the machine may resume and write), always or never")
	fs.BoolVar(&f.Policy.TrustNodeDeletion, "trust-node-deletion", f.Policy.TrustNodeDeletion, "a Node that is deleted while it is not Ready counts as off")
	fs.DurationVar(&f.ReconnectTimeout, "reconnect-timeout", f.ReconnectTimeout, "wait after Ready is Unknown for a node whose machine still answers")
	fs.DurationVar(&f.Policy.MaintenanceTimeout, "maintenance-timeout", f.Policy.MaintenanceTimeout, "how long pods wait for a cordoned node that is down")
	fs.StringVar((*string)(&f.Policy.Scope), "failover-scope", string(f.Policy.Scope), "which pods may move: all that have not opted out, or only those that opt-in")
	fs.BoolVar(&f.RequireProof, "require-proof", f.RequireProof, "use a storage fence only where it has passed fence test; false risks two writers")
	fs.BoolVar(&f.OverridePDB, "override-pdb", f.OverridePDB, "delete pods gracefully despite a PodDisruptionBudget: at --evict-deadline, or at once if they are not ready")
	fs.BoolVar(&f.OverrideWebhooks, "override-eviction-webhooks", f.OverrideWebhooks, "likewise despite an admission webhook or policy; needs --override-pdb")
}

func (o *Options) validateFailover(errs *flagErrors) {
	f := o.Failover
	positive(errs, "evict-deadline", f.EvictDeadline)
	notNegative(errs, "reconnect-timeout", f.ReconnectTimeout)
	errs.addIf(f.EvictGraceMax < time.Second, "--evict-grace-max=%v: at least 1s, since 0 removes a pod that may still run", f.EvictGraceMax)
	silence, err := nodestate.ParseSilence(f.NodeFailure)
	errs.addIf(err != nil, "--node-failure=%s: %w", f.NodeFailure, err)

	neverFences := f.Fence == noFence.name && !o.Cluster.Enabled // there, a StorageClass may declare a fence
	errs.addIf(silence > 0 && neverFences,
		"--node-failure=%s needs --fence=%s: while a node is still Ready, only a fence ensures that it has stopped writing", f.NodeFailure, fenceChoices())
	errs.addIf(f.OverrideWebhooks && !f.OverridePDB, "--override-eviction-webhooks needs --override-pdb: a webhook answers first, so a pod that is deleted despite it passes no disruption budget either")
	errs.addIf(f.MaxSilentNodes == "0", "--max-silent-nodes=0: must be at least 1; omit the flag to use --max-failing-nodes")

	o.validateFences(errs)
	err = o.policy(o.anyDrivers()).Validate()
	errs.addIf(err != nil, "%w", err)
}

// silence returns how long a node must be silent before it fails, or zero if Kubernetes decides.
func (f FailoverOptions) silence() time.Duration {
	silence, _ := nodestate.ParseSilence(f.NodeFailure) // validateFailover has reported the error
	return silence
}

// anyDrivers stands in for the drivers, which are not known while the flags are validated.
func (o *Options) anyDrivers() volume.Drivers {
	if o.Cluster.Enabled {
		return volume.ClusterDrivers(nil, nil)
	}
	return volume.OneDriver("driver.example.com")
}

func (o *Options) failoverIsOff() bool { return o.Failover.Mode == string(plan.ModeOff) }

func (o *Options) enforces() bool { return o.Failover.Mode == string(plan.ModeEnforce) }

// policy builds the failover policy from the flags.
func (o *Options) policy(drivers volume.Drivers) plan.Policy {
	policy := o.Failover.Policy
	policy.Drivers = drivers
	policy.Mode = plan.Mode(o.Failover.Mode)
	policy.MaxFailingNodes = intstr.Parse(o.Failover.MaxFailingNodes)
	if share := o.Failover.MaxSilentNodes; share != "" {
		policy.MaxSilentNodes = intstr.Parse(share)
	}

	policy.StormWindow = health.ConfirmedWithin(o.Health.Interval, o.Health.Confirmations, o.Health.ConfirmAfter)

	// A user who asks for a longer pause than the default has a reason that no shortcut knows.
	defaults := plan.DefaultPolicy()
	policy.EarlyTrial = policy.StormCooldown <= defaults.StormCooldown
	policy.StandbySkipsHoldOff = policy.HoldOff <= defaults.HoldOff
	return policy
}

// fenceTimeout is how long a fence may take. It allows for the hold-off, one call in flight, and the unpublish call itself.
func (o *Options) fenceTimeout() time.Duration {
	return o.attachHoldOff() + 2*o.attacherCalls().Timeout
}

// buildFailover creates internal/controller/failover, which decides, and pkg/hacontroller, which moves the pods.
// Beside a driver, hacontroller is left out without the attacher, whose fences it would have to finish.
func buildFailover(_ context.Context, d deps, c *controllers) ([]task, error) {
	if d.opts.failoverIsOff() {
		return nil, nil
	}

	// The buffer lets hacontroller handle volumes that fail together as one batch.
	failing := make(chan string, 256)
	policy := d.opts.policy(d.drivers)
	if d.builtFor.lacksFence {
		policy.FenceProblem = d.opts.fence().capability.explain()
	}

	fences, err := fenceOffers(d, c)
	if err != nil {
		return nil, err
	}

	cfg := failover.Config{
		Policy: policy, Fences: fences, Health: c.monitor, Leases: c.leases, Informers: d.shared,
		OnPlan: c.notePlan, Failing: failing, Recorder: d.recorder, Registry: d.registry, Clock: clock.RealClock{},
	}
	if d.driver == nil {
		cfg.Subject = d.clusterReference()
	}
	decider, err := failover.New(cfg)
	if err != nil {
		return nil, err
	}
	c.decider = decider

	tasks := []task{{name: controllerFailover, run: d.afterLeaseCheck(decider.Run)}}
	if d.driver == nil || c.attacher != nil {
		more, err := buildMover(d, c, policy, failing)
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, more...)

		more, err = buildReplacer(d, c)
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, more...)

		tolerations, err := buildTolerations(d, c)
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, tolerations)
	}

	if d.opts.elects() {
		tasks = append(tasks, resignTask(d, c))
	}

	more, err := buildSurvey(d, c)
	if err != nil {
		return nil, err
	}
	tasks = append(tasks, more...)

	more, err = buildRecreator(d, c)
	return c.afterTestResults(append(tasks, more...)), err
}

// buildMover creates hacontroller and its fences.
func buildMover(d deps, c *controllers, policy plan.Policy, failing <-chan string) (tasks []task, err error) {
	f := d.opts.Failover
	decider := c.decider
	options := []hacontroller.Option{
		hacontroller.WithDrivers(d.drivers),
		hacontroller.WithEventRecorder(d.recorder),
		hacontroller.WithLeaderElector(d.leader),
		hacontroller.WithInformerFactory(d.shared),
		hacontroller.WithTargets(decider),
		hacontroller.WithStrictScope(),
		hacontroller.WithMoveRecords(),
		hacontroller.WithStoredHolds(d.namespace),
		hacontroller.WithShutdownTrust(policy.TrustShutdown),
		hacontroller.WithDestroyedMachines(c.isDestroyed),
		hacontroller.WithRecovery(func(h volume.Handle, node string) bool {
			return c.monitor.Recovered(h, node) || decider.Cleared(h, node)
		}),
		hacontroller.WithNodeFailed(c.leases.ReadFailedEarly),
		hacontroller.WithNodeRenewed(c.leases.ReadRenewed),
		hacontroller.WithSilentNodes(c.silentNodes),
		hacontroller.WithAPIAvailability(c.leases.APIAvailableFor),
		hacontroller.WithVerdicts(c.monitor.Verdicts),
		hacontroller.WithNodeClean(c.monitor.Clean),
		hacontroller.WithRegistry(d.registry),
		hacontroller.WithTracer(d.tracer),
		hacontroller.WithFenceTimeout(d.opts.fenceTimeout()),
		hacontroller.WithEvictDeadline(f.EvictDeadline),
		hacontroller.WithEvictGraceMax(f.EvictGraceMax),
	}

	// Each of these sets a protection aside, so only its own flag may turn it on.
	if f.OverridePDB {
		options = append(options, hacontroller.WithOverridePDB())
	}
	if f.OverrideWebhooks {
		options = append(options, hacontroller.WithOverrideWebhooks())
	}
	if policy.TrustNodeDeletion {
		options = append(options, hacontroller.WithNodeDeletionTrust())
	}

	if kind := d.usableFence(); kind.isStorageFence() {
		tasks, err = buildSidecarFence(d, c, kind)
		if err != nil {
			return nil, err
		}
	} else if d.opts.Cluster.Enabled {
		tasks, err = buildDeclaredFences(d, c)
		if err != nil {
			return nil, err
		}
	}
	options = append(options, c.fenceOptions()...)

	if d.driver == nil || d.opts.enforces() {
		remover := confirmation.New(d.clients.Work, d.shared.Core().V1().Nodes(), d.recorder, clock.RealClock{})
		tasks = append(tasks, task{name: "confirm-off", run: remover.Run})
	}

	c.mover = hacontroller.NewHAController("hacontroller", d.clients.Work, failing, options...)
	return append(tasks, task{name: "hacontroller", run: c.mover.Run}), nil
}

// showFailover shows the last decision, or with ?pod=NAMESPACE/NAME those of its answers that concern the pod.
func showFailover(c *controllers, r *http.Request) (any, error) {
	if c.decider == nil {
		return nil, errDisabled
	}

	pod := r.URL.Query().Get("pod")
	if pod == "" {
		return c.decider.DebugPage(), nil
	}

	namespace, name, _ := strings.Cut(pod, "/")
	if namespace == "" || name == "" {
		return nil, fmt.Errorf("%w: use ?pod=NAMESPACE/NAME", errBadFilter)
	}

	answers, err := c.decider.Explain(namespace, name)
	if answers == nil {
		answers = []failover.Explanation{}
	}
	return answers, err
}

// silentNodes returns the nodes that answer nothing, and whose Lease is overdue.
func (c *controllers) silentNodes() []string {
	evidence := c.leases.Evidence()
	return slices.DeleteFunc(slices.Clone(c.leases.Overdue()), func(node string) bool { return !evidence.IsSilent(node) })
}

// holds returns why each hold on a node lasts.
func (c *controllers) holds() []status.Wait {
	if c.mover == nil {
		return nil
	}
	return c.mover.Waits()
}
