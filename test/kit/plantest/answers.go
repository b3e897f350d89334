package plantest

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// Decision is a plan with an answer for each of its volumes.
type Decision struct {
	plan.Plan
	Answers []Answer
}

// Answer makes a volume of a plan easy to check. In the zero value, Action is none of the effects.
type Answer struct {
	plan.Volume
	Action move.Effect
	// Closure is zero if no move was considered.
	Closure plan.Move
	Subject move.Subject
}

// Primary returns the deciding finding, or zero.
func (a Answer) Primary() move.Finding {
	if len(a.Findings) == 0 {
		return move.Finding{}
	}
	return a.Findings.Primary()
}

// Message words the deciding finding as an event would.
func (a Answer) Message() string { return a.Primary().EventMessage(a.Subject) }

// DecisionOf adds the answers to a plan.
func DecisionOf(p plan.Plan) Decision {
	d := Decision{Plan: p}
	for _, vol := range p.Volumes {
		d.Answers = append(d.Answers, Answer{Volume: vol, Action: vol.Findings.Effect(), Closure: ptr.Deref(vol.Move, plan.Move{}), Subject: p.Nodes[vol.Key.Node].Subject})
	}
	return d
}

// Decide plans for a snapshot.
func Decide(s plan.Snapshot, now time.Time) Decision {
	p := plan.Make(s, now)
	mustNameNothingToStrangers(p)
	return DecisionOf(p)
}

// Decide decides and keeps the memory for the next time.
func (w *World) Decide() Decision {
	d := Decide(w.Snapshot(), w.Now)
	w.Memory = d.Memory
	return d
}

// RenderDecision words a decision for a transcript or a failure.
func RenderDecision(d Decision, now time.Time) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, %d of %d nodes fail, %s\n", now.Format("15:04:05"), len(d.Breaker.Failing), d.Breaker.Nodes, renderBreaker(d.Breaker))
	if len(d.Answers) == 0 {
		b.WriteString("nothing to decide\n")
	}
	for _, a := range d.Answers {
		node := a.Key.Node
		if node == "" {
			node = "everywhere"
		}
		fmt.Fprintf(&b, "%s from %s: %s", a.Key.Handle, node, strings.ToUpper(string(a.Action)))
		if !a.Leads && len(a.Closure.Volumes) > 0 {
			b.WriteString(" (not the lead of its closure)")
		}
		b.WriteString("\n")
		for _, r := range a.Findings {
			sign := "-"
			if r.Effect() == move.Permits {
				sign = "+"
			}
			fmt.Fprintf(&b, "  %s %s: %s\n", sign, r.Reason, r.EventMessage(a.Subject))
		}
		if len(a.Closure.Volumes) > 0 {
			fmt.Fprintf(&b, "  closure: %s\n", RenderClosure(a.Closure))
		}
		if !a.Due.IsZero() {
			fmt.Fprintf(&b, "  requeue in %s\n", a.Due.Sub(now))
		}
	}
	return b.String()
}

func renderBreaker(b status.Breaker) string {
	switch {
	case b.Limit < 0:
		return "breaker off"
	case b.State != status.BreakerClosed:
		return fmt.Sprintf("%d may, breaker %s", b.Limit, b.State)
	default:
		return fmt.Sprintf("%d may", b.Limit)
	}
}

// RenderClosure names the pods and volumes of a move.
func RenderClosure(c plan.Move) string {
	var pods, volumes []string
	for _, p := range c.Pods {
		pods = append(pods, p.Namespace+"/"+p.Name)
	}
	for _, v := range c.Volumes {
		volumes = append(volumes, v.PV)
	}
	slices.Sort(pods)
	if len(pods) == 0 {
		pods = []string{"none"}
	}
	return fmt.Sprintf("pods %s; volumes %s", strings.Join(pods, ", "), strings.Join(volumes, ", "))
}

// RenderOutcome gives the result, the way and the reason of a forecast.
func RenderOutcome(o status.Outcome) string {
	return strings.Join(strings.Fields(fmt.Sprint(o.Result, " ", o.Way, " ", o.Reason)), " ")
}
