package failover

import (
	"maps"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Forecast returns what enforce would do about the pods with claims on each of the nodes, if that node alone
// failed now. It changes nothing, and may be called at any time.
func (c *Controller) Forecast(nodes []string) ([]status.Pod, error) {
	c.mu.Lock()
	running, memory := c.running, c.last.Memory
	c.mu.Unlock()
	if !running {
		return nil, errNotRunning
	}
	// No failure is confirmed as soon as the hold-off ends, so the start is left out.
	return forecast(c.snapshot(time.Time{}, memory, nodes...), c.cfg.Clock.Now(), nodes), nil
}

// forecast decides about the snapshot, and continues that decision with each assumed failure. So the work on
// the whole cluster is done once.
func forecast(s Snapshot, now time.Time, nodes []string) (pods []status.Pod) {
	d := newDecider(s, now)
	d.decide()
	for _, node := range nodes {
		var stateful []*podView
		for _, pod := range s.Pods[node] {
			if p := d.newPodView(pod); len(p.uses) > 0 && !kube.Finished(pod) {
				stateful = append(stateful, p)
			}
		}
		if len(stateful) == 0 {
			continue
		}
		slices.SortFunc(stateful, comparePods)
		lostPath, deadNode := d.predict(node, stateful, volume.SourceNodeMonitor), d.predict(node, stateful, volume.SourceNode)
		for _, p := range stateful {
			pod := status.Pod{Namespace: p.pod.Namespace, Name: p.pod.Name, Node: node, LostPath: lostPath[p.pod], DeadNode: deadNode[p.pod]}
			for _, u := range p.uses {
				if !u.Ours {
					pod.Unwatched = append(pod.Unwatched, u.claim.Name)
				}
			}
			pods = append(pods, pod)
		}
	}
	return pods
}

// predict returns the outcomes of a node's pods if source reported all their volumes as inaccessible.
func (d *decider) predict(node string, pods []*podView, source volume.Source) map[*v1.Pod]status.Outcome {
	next, assumed := d.assumeFailure(node, pods, source)
	answers := map[volume.Handle]*Answer{}
	for _, v := range next.verdictsInOrder(assumed) {
		answers[v.Key.Handle] = next.answerVerdict(v)
	}
	view, outcomes := next.viewOf(node), map[*v1.Pod]status.Outcome{}
	for _, p := range view.pods {
		switch own := p.ownUses(); {
		case p.stays() && (len(own) > 0 || move.IsChosen(p.objection.Reason)):
			outcomes[p.pod] = outcomeOf(status.Blocked, next.reasonToStay(p.objection, view))
		case len(own) > 0 && answers[own[0].handle] != nil:
			outcomes[p.pod] = outcomeOfAnswer(answers[own[0].handle], wayOf(p, view))
		}
	}
	return outcomes
}

// assumeFailure returns the decider that would follow d if the pods' volumes were confirmed to fail, and those
// verdicts. d stays as it is.
func (d *decider) assumeFailure(node string, pods []*podView, source volume.Source) (*decider, map[volume.Key]volume.Verdict) {
	next := *d
	next.assumes, next.s.Memory, next.memory = true, d.memory, d.memory.clone()
	next.verdicts, next.down, next.holds, next.delayed = maps.Clone(d.verdicts), d.down.Clone(), maps.Clone(d.holds), maps.Clone(d.delayed)
	next.views, next.hasLead, next.departures = map[string]*nodeView{}, map[string]bool{}, slices.Clip(d.departures)
	confirmed := d.now
	if source == volume.SourceNode {
		next.down.Insert(node)
		if len(d.s.Sidecars) > 0 {
			confirmed = confirmed.Add(-sidecarGrace) // what follows that wait is the outcome
		}
	}
	assumed := map[volume.Key]volume.Verdict{}
	for _, p := range pods {
		for _, u := range p.uses {
			key := volume.Key{Handle: u.handle, Node: node}
			if u.handle == "" || next.isLeftToSidecar(key) {
				continue
			}
			if old := d.verdicts[key]; old.State != volume.StateDataLoss {
				next.verdicts[key] = volume.Verdict{
					Key: key, State: volume.StateInaccessible, Confirmed: true, Since: d.now, ConfirmedAt: confirmed, Source: source, OnNetwork: old.OnNetwork,
				}
			}
			assumed[key] = next.verdicts[key]
		}
	}
	if i, counted := slices.BinarySearch(d.status.Failing, node); !counted {
		next.status.Failing = slices.Insert(slices.Clone(d.status.Failing), i, node)
	}
	next.advanceBreaker()
	next.unconfirmed = slices.DeleteFunc(slices.Clone(d.unconfirmed), func(name string) bool { return name == node })
	return &next, assumed
}

// outcomeOfAnswer is the outcome of a pod that may leave in a way, if the answer about its closure allows it.
func outcomeOfAnswer(a *Answer, way status.Way) status.Outcome {
	outcome := status.Outcome{Result: status.Moves}
	for _, r := range a.Reasons {
		switch {
		case r.Code == CodeUnchecked && outcome.Reason == "":
			outcome = outcomeOf(status.Moves, r)
		case r.Action == ActionMove, r.Code == CodePowerOff, r.Code == CodeInProgress:
		case r.Action == ActionWait && !r.Look.IsZero() && r.Code != CodeBreakerOpen:
			outcome = outcomeOf(status.Delayed, r)
		case r.Action == a.Action:
			return outcomeOf(status.Blocked, r)
		}
	}
	outcome.Way = way
	return outcome
}

func outcomeOf(result status.Result, r Reason) status.Outcome {
	outcome := status.Outcome{Result: result, Reason: string(r.Code), Message: r.Message, Remedy: move.Reason(r.Code).Row().Remedy}
	if outcome.Remedy != "" {
		outcome.Message = strings.Replace(r.Message, "; "+outcome.Remedy, "", 1)
	}
	if strings.HasSuffix(outcome.Message, move.UnknownFilesystem) {
		outcome.Message += "; when it fails, the node monitor may find that it is one"
	}
	return outcome
}

func wayOf(p *podView, view *nodeView) status.Way {
	switch {
	case p.way == move.Ask:
		return status.Eviction
	case p.way == move.MachineOff:
		return status.MachineOff
	case view.state.Fence == move.FenceMachine:
		return status.PowerFence
	}
	return status.Fence
}
