package failover

import (
	"cmp"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// This file turns a plan into a Decision, which the debug page, the events and the metrics show.

func (p plan) decision() Decision {
	breaker := Breaker(p.memory.Strictest())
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

func convert[From, To any](from []From, each func(From) To) (to []To) {
	for _, item := range from {
		to = append(to, each(item))
	}
	return to
}
