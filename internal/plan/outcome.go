package plan

import (
	"cmp"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// outcome is what a failure would do to a pod. It is zero for a pod that is not this process's to move.
type outcome struct {
	result status.Result
	way    status.Way
	// why may be zero for a pod that moves.
	why move.Finding
}

func blockedBy(why move.Finding) outcome { return outcome{result: status.Blocked, why: why} }

func (o outcome) leaves() bool { return o.result == status.Moves || o.result == status.Delayed }

// outcomeOfPod reads a pod's outcome from its way, and from the plans of the volumes that its node would lose.
func outcomeOfPod(s situation, n *nodePlan, p *podView, volumes map[volume.Handle]volumePlan) outcome {
	own := p.ownUses()
	var findings move.Findings
	first := slices.IndexFunc(own, func(u use) bool { _, lost := volumes[u.handle]; return lost })
	if first >= 0 {
		vol := volumes[own[first].handle]
		findings = vol.findings
		if vol.move != nil {
			m := vol.move.deciding(p.pod)
			n = m.node
			p = m.node.viewOf(p.pod)
			findings = m.findings
		}
	}

	if len(own) == 0 && !move.IsChosen(p.facts.Objection.Reason) {
		return outcome{}
	}

	if p.stays() {
		why := n.explain(s.clusterView, p.objection)
		if why.Reason == move.UnorderedMounts && p.unknownFilesystem {
			why.Detail += "; when it fails, the node monitor may find that it is one"
			why.Remedy = move.DeclareShare
		}
		return blockedBy(why)
	}

	if first >= 0 {
		return n.allowForHang(s.clusterView, p, outcomeOfMove(findings, n.wayOf(p)))
	}
	// All its volumes have lost data.
	return blockedBy(checkVerdict(s, n, s.verdicts[own[0].on(n.name)]).Primary())
}

// outcomeOfMove is the outcome of a pod that may leave in a way, if the findings about its closure allow it.
func outcomeOfMove(findings move.Findings, way status.Way) outcome {
	o := outcome{result: status.Moves, way: way}
	effect := findings.Effect()

	for _, f := range findings {
		if f.Reason == move.DestinationUnchecked && o.why.Reason == "" {
			o.why = f
		}

		// The wait for the pod's own fence is part of its move.
		if f.Effect() == move.Permits || f.Reason == move.PowerOff || f.Reason == move.StepFencing {
			continue
		}

		switch {
		case f.IsDelay():
			o.result = status.Delayed
			o.why = f
		case f.Effect() == effect:
			return blockedBy(f)
		}
	}
	return o
}

// asOutage words the outcome of a failure that has happened.
func (o outcome) asOutage(subject move.Subject) status.Outcome {
	return status.Outcome{Result: o.result, Way: o.way, Reason: string(o.why.Reason), Message: o.why.Explanation(), Remedy: o.why.RemedyFor(subject)}
}

// asForecast words the outcome of a failure that has not. A reason that describes an outage begins with the premise.
func (o outcome) asForecast(subject move.Subject, premise string) status.Outcome {
	if row := o.why.Reason.Forecast(); row.Risk+row.Prevention != "" {
		o.why.Detail = premise + cmp.Or(o.why.Detail, row.Meaning)
		o.why.Remedy = cmp.Or(o.why.Remedy, row.Remedy)
	}
	return o.asOutage(subject)
}
