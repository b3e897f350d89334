package failover

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/failover/placement"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The exported types are views of the plan and the limits. This file derives them, and completes a Snapshot or a
// Config that lacks node states or a list of fences.

// Decide returns an answer for every unhealthy volume. It is pure: the same snapshot and time give the
// same decision, and the snapshot is not modified.
func Decide(s Snapshot, now time.Time) Decision {
	p, _ := makePlan(s, now)
	return p.decision()
}

func (p plan) decision() Decision {
	breaker := p.memory.Breaker
	d := Decision{
		Brake: Brake{Breaker: breaker, State: breaker.State(), Failing: p.domain.Failing, Excluded: p.domain.Excluded, Carriers: p.domain.Nodes, Limit: p.domain.Limit},
		Look:  p.due, Memory: p.memory,
	}
	d.Brake.Drivers = p.limitedDrivers
	for _, vol := range p.volumes {
		d.Answers = append(d.Answers, vol.answer(p.nodes[vol.key.Node].subject))
	}
	return d
}

func (vol volumePlan) answer(subject move.Subject) Answer {
	a := Answer{Key: vol.key, PV: vol.pv, Action: Action(vol.findings.Effect()), Look: vol.due}
	findings := slices.Clip(vol.findings)
	if vol.move != nil {
		a.Closure = vol.move.names
		a.Lead = vol.leads()
		if a.Action == ActionMove && vol.key != vol.move.cause.key {
			findings = findings.With(because(CodeAlreadyGranted, ""))
		}
	}
	a.Reasons = convert(findings, func(f move.Finding) Reason { return reasonOf(f, subject) })
	return a
}

func reasonOf(f move.Finding, subject move.Subject) Reason {
	if f.Reason == move.NeighbourOptedOut { // only ha-sidecar status distinguishes the two
		f.Remedy = cmp.Or(f.Remedy, f.Reason.Row().Remedy)
		f.Reason = move.OptedOut
	}
	return Reason{Code: Code(f.Reason), Action: Action(f.Effect()), Message: f.EventMessage(subject), Look: f.Until}
}

// render returns the closure as plain names.
func (cl *closure) render(c *clusterView) Closure {
	n := cl.node
	names := Closure{Node: n.name, NodeFailed: !n.state.Responds(), LostStorage: n.lostStorage, NoFence: n.cutsOffFor(n.scopeOf(cl.pvs())).Detail}
	for _, p := range cl.pods {
		names.Pods = append(names.Pods, p.ref())
		names.NoFence = cmp.Or(names.NoFence, p.facts.Unfenced, p.facts.CutsOff.Detail)
	}

	for _, vol := range cl.volumes {
		ref := VolumeRef{PV: vol.pv.Name, Handle: vol.key.Handle}
		if vol.attachment != nil {
			ref.Attachment = vol.attachment.Name
			ref.AttachmentUID = vol.attachment.UID
		}
		ref.KeptOff = isKeptOff(c, vol)
		for _, p := range vol.users {
			ref.PodUIDs = append(ref.PodUIDs, p.pod.UID)
		}
		for _, p := range vol.others {
			if p.stays() {
				ref.Staying = append(ref.Staying, StayingPod{PodRef: p.ref(), Reason: reasonOf(n.explain(c, p.objection), n.subject)})
			}
		}
		names.Volumes = append(names.Volumes, ref)
	}
	return names
}

func (p Policy) limits() budget.Limits {
	return budget.Limits{MaxFailingNodes: p.MaxFailingNodes, MaxSilentNodes: p.MaxSilentNodes, Cooldown: p.StormCooldown, EarlyTrial: p.EarlyTrial, HoldOff: p.HoldOff, MovesPerMinute: p.MovesPerMinute, Backoff: budget.Backoff(p.Backoff)}
}

func (m Memory) ledger() budget.Ledger {
	l := budget.Ledger{
		Breakers: m.breakers, Machines: m.machines, Grants: map[types.UID]budget.Grant{}, Workloads: map[budget.Workload]budget.History{},
		Trials: convert(m.Trials, func(t Trial) budget.Trial { return budget.Trial(t) }),
		Spent:  convert(m.Spent, func(s Spending) budget.Spending { return budget.Spending(s) }),
	}

	for uid, g := range m.Grants {
		l.Grants[uid] = budget.Grant(g)
	}
	for w, h := range m.Workloads {
		l.Workloads[budget.Workload(w)] = budget.History(h)
	}
	return l
}

func memoryOf(l budget.Ledger, cleared sets.Set[volume.Key], idle map[types.UID]time.Time) Memory {
	m := Memory{
		Breaker: Breaker(l.Strictest()), breakers: l.Breakers, machines: l.Machines,
		Grants: map[types.UID]Grant{}, Workloads: map[Workload]History{}, Cleared: map[volume.Key]struct{}{}, Idle: idle,
		Trials: convert(l.Trials, func(t budget.Trial) Trial { return Trial(t) }),
		Spent:  convert(l.Spent, func(s budget.Spending) Spending { return Spending(s) }),
	}

	for uid, g := range l.Grants {
		m.Grants[uid] = Grant(g)
	}
	for w, h := range l.Workloads {
		m.Workloads[Workload(w)] = History(h)
	}
	for key := range cleared {
		m.Cleared[key] = struct{}{}
	}
	return m
}

func convert[From, To any](from []From, each func(From) To) (to []To) {
	for _, item := range from {
		to = append(to, each(item))
	}
	return to
}

// withDefaults fills in the optional fields of a snapshot.
func withDefaults(s Snapshot, verdicts map[volume.Key]volume.Verdict) Snapshot {
	if s.Failed == nil {
		s.Failed = inferFailedNodes(maps.Values(verdicts))
	}
	if s.Fences == nil {
		s.Fences = s.Policy.Fence.offers(s.Sidecars, s.PowerObstacles)
	}
	if s.Cluster == nil {
		s.Cluster = placement.New(&placement.Static{
			ByName: s.Nodes, Spaces: s.Namespaces, CSINodes: s.CSINodes, Claims: s.Claims, Volumes: s.Volumes, Attachments: s.Attachments, Pods: s.Pods,
		})
	}
	return s
}

// readVerdicts returns the verdicts and the failed nodes.
func (c *Config) readVerdicts() ([]volume.Verdict, []string) {
	if source, ok := c.Verdicts.(NodeVerdicts); ok {
		return source.VerdictsAndFailedNodes()
	}
	verdicts := c.Verdicts.Verdicts()
	return verdicts, inferFailedNodes(slices.Values(verdicts))
}

func inferFailedNodes(verdicts iter.Seq[volume.Verdict]) []string {
	nodes := sets.New[string]()
	for v := range verdicts {
		if v.Source == volume.SourceNode && v.FailsFromNode() {
			nodes.Insert(v.Key.Node)
		}
	}
	return sets.List(nodes)
}

// readOffers returns the fences, with their obstacles on some nodes.
func (c *Config) readOffers(nodes []string, sidecars map[string]bool) []volume.FenceOffer {
	switch {
	case c.Fences != nil:
		return append([]volume.FenceOffer{}, c.Fences.Offers(nodes)...) // nil would select Policy.Fence
	case c.Power != nil:
		return c.Fence.offers(sidecars, c.Power.Obstacles(nodes))
	}
	return c.Fence.offers(sidecars, nil)
}

// Fence is the way in which a node's access to a volume is revoked.
type Fence string

const (
	// FenceNone: access cannot be revoked, so pods can only be evicted.
	FenceNone Fence = "none"
	// FenceUnpublish: the operator declares that the driver's ControllerUnpublishVolume revokes access.
	// CSI does not guarantee it.
	FenceUnpublish Fence = "unpublish"
	// FenceNetwork: a NetworkFence cuts a failed node off from all volumes of the driver.
	FenceNetwork Fence = "network"
	// FencePower: the machine of a failed node is switched off. It is the only fence for Policy.Drivers.
	FencePower Fence = "power"
)

// Power is the power fence, for FencePower.
type Power interface {
	// Obstacles explains for each of the nodes why its machine may not be switched off once it has failed. It omits
	// those that may.
	Obstacles(nodes []string) map[string]string
}

// sidecarGrace is how long a sidecar of which nothing else is known has to fence its volumes on a failed node.
const sidecarGrace = 30 * time.Second

// offers returns the list that a Fence stands for.
func (f Fence) offers(sidecars map[string]bool, obstacles map[string]string) (offers []volume.FenceOffer) {
	for _, driver := range slices.Sorted(maps.Keys(sidecars)) {
		if sidecars[driver] {
			offers = append(offers, volume.FenceOffer{Sidecar: driver, Scope: volume.ScopeVolume, Patience: sidecarGrace})
		}
	}

	own := volume.FenceOffer{Name: string(f)}
	switch f {
	case FenceUnpublish:
		own.Scope = volume.ScopeVolume
	case FenceNetwork:
		own.Scope = volume.ScopeDriver
		own.Reaches = func(node *v1.Node, source *v1.CSIPersistentVolumeSource) error {
			_, err := volume.NetworkFenceOf(node, source)
			return err
		}
	case FencePower:
		own.Scope = volume.ScopeMachine
		own.Obstacles = obstacles
	default:
		return offers
	}
	return append(offers, own)
}

func (c *Config) validateEngine() error {
	hasEngine := c.Power != nil || c.Fences != nil
	if c.Fence == FencePower && !hasEngine {
		return errors.New("no power fence")
	}
	return nil
}

func (p Policy) validateFence() error {
	switch cluster := p.Drivers.IsCluster(); {
	case p.Fence == FenceNone, p.Fence == FencePower && cluster:
		return nil
	case p.Fence == FencePower:
		return errors.New("--fence=power: a machine's power has one owner: run ha-sidecar cluster with --power-config, whose taint this sidecar acts on")
	case cluster:
		return fmt.Errorf("the fence %s cannot serve several drivers", p.Fence)
	case p.Fence != FenceUnpublish && p.Fence != FenceNetwork:
		return fmt.Errorf("--fence=%s: must be none, unpublish or network", p.Fence)
	}
	return nil
}
