package survey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// maxPastMoves bounds the past moves of a report.
const maxPastMoves = 1000

// ErrNoNode is returned for a query about a node that nothing is known of.
var ErrNoNode = errors.New("no such node")

// Query narrows a report to a pod, as NAMESPACE/NAME, or to a node. Zero is the whole cluster.
type Query struct{ Pod, Node string }

// matches reports whether the query names the node of a move, or one of its pods.
func (q Query) matches(node string, pods []string) bool {
	if q.Node != "" && q.Node == node {
		return true
	}
	return slices.Contains(pods, q.Pod)
}

// Report returns what the process knows about the cluster. It has no pods before the first survey.
func (s *Surveyor) Report(ctx context.Context, q Query) (r status.Report, err error) {
	r.Instance = status.Instance{Moves: s.listMoves(), Problems: s.cfg.Problems()}
	d := s.findDown()
	r.Instance.Outages = slices.Clone(d.outages)
	r.Instance.Waits = d.waits

	last := s.last.Load()
	if last == nil {
		withdrawPromises(r.Instance.Outages, nil)
		r.Instance.Problems = slices.Concat(d.problems(), r.Instance.Problems)
		return r, nil
	}

	// A small cluster gets a new survey for each request. In a large one, that would keep the leader busy.
	if last.took < onRequestWithin {
		if refreshed := s.refresh(ctx); refreshed {
			last = cmp.Or(s.last.Load(), last)
		}
	}

	in := &r.Instance
	in.Problems = slices.Concat(in.Problems, last.problems)
	in.Breaker = s.cfg.Failover.Plan().Breaker
	in.PastMoves = s.listPastMoves()
	in.Attachers = last.attachers
	if q == (Query{}) {
		r.Pods = last.pods
		in.SurveyedAt = last.at
		in.Nodes = s.describeNodes(s.nodes.ListKeys())
	} else if err := s.narrow(ctx, &r, q); err != nil {
		return r, err
	}

	// Otherwise status would say that all is well while a node may be dead.
	if d.incomplete {
		in.SurveyedAt = time.Time{}
	}

	r.Pods, _ = d.unprotect(r.Pods)
	withdrawPromises(in.Outages, r.Pods)
	d.outages = in.Outages
	d.waits = in.Waits
	in.Problems = slices.Concat(d.problems(), in.Problems)
	in.PastMoves = in.PastMoves[:min(len(in.PastMoves), maxPastMoves)]
	return r, nil
}

// narrow keeps the moves that concern the query, and adds a new forecast for it.
func (s *Surveyor) narrow(ctx context.Context, r *status.Report, q Query) (err error) {
	in := &r.Instance
	node := q.Node
	claims := sets.New[string]()
	if pod := get[v1.Pod](s.pods, q.Pod); pod != nil {
		node = pod.Spec.NodeName
		for _, claim := range kube.ClaimNames(pod) {
			claims.Insert(pod.Namespace + "/" + claim)
		}
	}
	// A Deployment's pods change their names, so a claim counts as well.
	isClaimed := func(pv string) bool { return claims.Has(claimOf(get[v1.PersistentVolume](s.volumes, pv))) }
	in.Moves = slices.DeleteFunc(in.Moves, func(m status.Move) bool {
		return !q.matches(m.Node, m.Pods) && !slices.ContainsFunc(m.Volumes, isClaimed)
	})
	in.PastMoves = slices.DeleteFunc(in.PastMoves, func(m status.PastMove) bool {
		return !q.matches(m.From, m.Pods) && !claims.HasAny(m.Claims...)
	})
	narrowDown(in, q, node, claims)

	known := get[v1.Node](s.nodes, q.Node) != nil || len(in.Moves)+len(in.PastMoves)+len(in.Outages)+len(in.Waits) > 0
	if q.Node != "" && !known {
		return fmt.Errorf("%w: %s", ErrNoNode, q.Node)
	}

	in.SurveyedAt = s.cfg.Clock.Now()
	if node == "" {
		return nil
	}

	in.Nodes = s.describeNodes([]string{node})
	r.Pods, err = s.forecast(ctx, []string{node})
	r.Pods = slices.DeleteFunc(r.Pods, func(p status.Pod) bool { return q.Pod != "" && p.Namespace+"/"+p.Name != q.Pod })
	return err
}

// narrowDown keeps the outages of the query or its claims, and the waits of their nodes. The caller has narrowed the
// past moves already.
func narrowDown(in *status.Instance, q Query, node string, claims sets.Set[string]) {
	claims = claims.Clone()
	nodes := sets.New(node)
	for _, m := range in.PastMoves {
		if slices.Contains(m.Pods, q.Pod) { // its successor may have another name
			claims.Insert(m.Claims...)
		}
	}

	in.Outages = slices.DeleteFunc(in.Outages, func(o status.Outage) bool {
		claimed := slices.ContainsFunc(o.Claims, func(name string) bool { return claims.Has(o.Namespace + "/" + name) })
		return !claimed && !q.matches(o.Node, []string{o.Namespace + "/" + o.Name})
	})

	for _, o := range in.Outages {
		nodes.Insert(o.Node)
	}
	in.Waits = slices.DeleteFunc(in.Waits, func(w status.Wait) bool { return !nodes.Has(w.Node) })
}

// listMoves returns the moves that are under way, and the pending moves of other volumes. If failover now refuses a move
// that is under way, that move gets the reason for the refusal.
func (s *Surveyor) listMoves() (worded []status.Move) {
	moves := s.cfg.Operations()
	underWay := map[[2]string]int{}
	for i, m := range moves {
		for _, pv := range m.Volumes {
			underWay[[2]string{m.Node, pv}] = i
		}
	}

	for _, m := range s.cfg.Failover.Plan().Pending() {
		i := 0
		found := false
		for j := 0; j < len(m.Volumes) && !found; j++ {
			i, found = underWay[[2]string{m.Node, m.Volumes[j]}]
		}
		if !found {
			moves = append(moves, m)
			continue
		}

		unexplained := moves[i].Why.Reason == "" && moves[i].Message == ""
		if unexplained && m.Step == status.Refused {
			moves[i].Why = m.Why
		}
	}

	subjectOf := s.cfg.Subjects()
	for _, m := range moves {
		worded = append(worded, m.Word(subjectOf(m.Node)))
	}
	return worded
}

// claimOf returns NAMESPACE/NAME, or "". pv may be nil.
func claimOf(pv *v1.PersistentVolume) string {
	if pv == nil || pv.Spec.ClaimRef == nil {
		return ""
	}
	return pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name
}

// describeNodes returns those of the nodes that are not Ready, held or not monitored.
func (s *Surveyor) describeNodes(names []string) (nodes []status.Node) {
	explained := s.explainHolds()
	for _, name := range slices.Sorted(slices.Values(names)) {
		described := status.Node{Name: name, Unmonitored: s.cfg.Unmonitored(name)}
		node := get[v1.Node](s.nodes, name)
		if state := nodestate.Reported(node); node != nil && !state.Ready() && !nodestate.IsJoining(node) {
			described.NotReadySince = state.Since
		}
		if s.isHeld(node) {
			h := hold.Of(node, s.cfg.Drivers.Name())
			described.Hold = cmp.Or(explained[name], explainHold(h))
			described.HeldSince = h.Record.Time.Time
		}

		if described != (status.Node{Name: name}) {
			nodes = append(nodes, described)
		}
	}
	return nodes
}

// isHeld reports whether a hold keeps pods off a node, which may be nil. A destroyed machine could run none anyway.
func (s *Surveyor) isHeld(node *v1.Node) bool {
	return node != nil && hold.IsTainted(node, s.cfg.Drivers.Name()) && !hold.IsDestroyed(node)
}

func (s *Surveyor) heldNodes() []*v1.Node {
	return slices.DeleteFunc(list[v1.Node](s.nodes), func(node *v1.Node) bool { return !s.isHeld(node) })
}

// explainHold explains a hold from its record alone, for a node that no controller has reconciled.
func explainHold(h hold.Hold) string {
	for i, v := range h.Record.Volumes {
		h.Record.Volumes[i].Handle = cmp.Or(v.Handle, "unknown") // an old record may lack it, and the node may still have that mount
	}
	return h.Explain(hold.Evidence{Recovered: func(volume.Handle, string) bool { return false }}).Message(move.Subject{})
}

// explainHolds returns, by node, why the controller that releases holds has not released each one yet.
func (s *Surveyor) explainHolds() map[string]string {
	byNode := map[string]string{}
	for _, w := range s.cfg.Holds() {
		byNode[w.Node] = move.Join("; ", move.Join(": ", w.Message, w.LastError), w.Remedy)
	}
	return byNode
}
