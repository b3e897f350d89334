package plan

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan/placement"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// assumption is a failure that has not happened: the state that a node would be in, and the volumes that it
// would lose. The nil assumption concerns nothing.
type assumption struct {
	node    string
	state   nodestate.State
	volumes sets.Set[volume.Handle]
}

func (a *assumption) concerns(node string) bool { return a != nil && a.node == node }

func (a *assumption) loses(key volume.Key) bool {
	return a.concerns(key.Node) && a.volumes.Has(key.Handle)
}

// failureAfter returns the assumed failure of a volume. If the volume fails already, its waits do not begin again.
func (a *assumption) failureAfter(actual failure, now time.Time) failure {
	f := failure{key: actual.key, reported: true, confirmed: true, since: now, confirmedAt: now}
	f.ofNode = a.state.Failed() || a.state.GivenUp() // a node that does not respond reports no lost path
	if actual.isCurrent() {
		f.since = actual.since
		f.confirmedAt = actual.confirmedAt
	}
	return f
}

// forecaster continues the real plan with one assumed failure at a time, so the work on the whole cluster is done once.
type forecaster struct {
	actual      *planner
	limiterWith func(failing string, stateOf func(string) nodestate.State) *budget.Budget
}

// Forecast returns what enforce would do about the pods with claims on each of the nodes, if that node alone failed now.
// It is pure, and fails only if ctx ends.
func Forecast(ctx context.Context, s Snapshot, now time.Time, nodes []string) (pods []status.Pod, err error) {
	actual := planCluster(s, now)
	f := forecaster{actual: actual, limiterWith: actual.limiter.Forecaster()}
	for _, node := range nodes {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		pods = append(pods, f.forecastNode(node)...)
	}
	return pods, nil
}

func (f forecaster) forecastNode(node string) (pods []status.Pod) {
	stateful := slices.DeleteFunc(f.actual.podsOn(node), func(p *podView) bool { return len(p.uses) == 0 || kube.Finished(p.pod) })
	if len(stateful) == 0 {
		return nil
	}

	current := f.actual.stateOf(node)
	failed := current
	failed.Heartbeat = nodestate.FailureConfirmed
	lostPath := f.predict(node, current, stateful)
	deadNode := f.predict(node, failed, stateful)

	// A stopped machine differs from a dead one only if a platform or a power device would show that it is off.
	stopped := deadNode
	state, reported := nodestate.IfStopped(f.actual.Nodes[node], f.actual.trust())
	if !reported {
		state = failed
	}
	state.ReadsOff = slices.ContainsFunc(f.actual.Fences, func(offer volume.FenceOffer) bool { return offer.CanRead != nil && offer.CanRead(node) })
	if state != failed {
		stopped = f.predict(node, state, stateful)
	}

	anyNode := move.Subject{Sidecar: !f.actual.drivers.IsCluster()}
	for _, p := range stateful {
		pod := status.Pod{Namespace: p.pod.Namespace, Name: p.pod.Name, Node: node}
		if current.Failed() {
			subject := f.actual.node(node).subject
			pod.LostPath = lostPath[p.pod].asOutage(subject)
			pod.DeadNode = deadNode[p.pod].asOutage(subject)
		} else {
			pod.LostPath = lostPath[p.pod].asForecast(anyNode, "")
			pod.DeadNode = deadNode[p.pod].asForecast(anyNode, "if node "+node+" died now: ")
		}

		pod.Stopped = stopped[p.pod].asForecast(anyNode, "if the machine of node "+node+" were stopped now: ")

		// Only a fence that depends on the machine's power fares worse without it, and that fence reports it itself.
		pod.PowerLoss = pod.DeadNode

		for _, u := range p.uses {
			if !u.Ours {
				pod.Unwatched = append(pod.Unwatched, u.claim.Name)
			}
			if isFencedByPeer(f.actual.clusterView, p, u) {
				pod.FencedByPeers = append(pod.FencedByPeers, u.claim.Name)
			}
		}
		pods = append(pods, pod)
	}
	return pods
}

// predict returns the outcomes of a node's pods if it were in a state, and had lost all their volumes.
func (f forecaster) predict(node string, state nodestate.State, pods []*podView) map[*v1.Pod]outcome {
	p := f.plannerAssuming(node, state, pods)
	n := p.node(node)
	outcomes := planPods(p, n, n.pods)
	planPastDelays(p, n, outcomes)
	if !state.Responds() {
		placeTogether(p.clusterView, n, outcomes)
	}

	for pod, o := range outcomes {
		if o.why.Reason == move.BreakerOpen && f.actual.limiter.IsClosed() { // it would describe an outage that is not there
			o.why = move.Finding{Reason: move.BreakerOpen, Detail: "one more failing node would open the circuit breaker: " + f.actual.limiter.Domain().DescribeFull(p.Policy.MaxFailingNodes)}
			outcomes[pod] = o
		}
	}
	return outcomes
}

// plannerAssuming returns the planner that would follow the real one.
func (f forecaster) plannerAssuming(node string, state nodestate.State, pods []*podView) *planner {
	c := new(*f.actual.clusterView)
	c.assumed = &assumption{node: node, state: state, volumes: sets.New[volume.Handle]()}
	// A sidecar forecasts its own fence. The outcome here is what happens if that fence times out.
	c.Fences = slices.DeleteFunc(slices.Clone(c.Fences), isOfSidecar)
	for _, pod := range pods {
		for _, u := range c.resolve(pod.pod).ownUses() {
			if c.verdicts[u.on(node)].State != volume.StateDataLoss { // which is worse, and stays
				c.assumed.volumes.Insert(u.handle)
			}
		}
	}

	p := newPlanner(situation{clusterView: c, limiter: f.limiterWith(node, c.stateForLimits), releasable: f.actual.releasable})
	p.reserved = f.actual.reserved.Clone()
	return p
}

// planPods plans the moves that the assumption calls for, for some pods of its node.
func planPods(p *planner, n *nodePlan, pods []*podView) map[*v1.Pod]outcome {
	lost := sets.New[volume.Key]()
	for _, pod := range pods {
		for _, u := range pod.ownUses() {
			if p.assumed.loses(u.on(n.name)) {
				lost.Insert(u.on(n.name))
			}
		}
	}

	volumes := map[volume.Handle]volumePlan{}
	for _, key := range p.inOrder(lost.UnsortedList()) {
		vol := volumePlan{key: key, findings: checkObjects(p.clusterView, n, key.Handle)}
		if vol.findings.Allow() {
			vol.move = p.planMove(n, p.failureOf(key))
		}
		volumes[key.Handle] = vol
	}

	outcomes := map[*v1.Pod]outcome{}
	for _, pod := range pods {
		if !kube.Finished(pod.pod) {
			outcomes[pod.pod] = outcomeOfPod(p.situation, n, pod, volumes)
		}
	}
	return outcomes
}

// planPastDelays plans the delayed pods once more. A wait can hide a limit, and the pods that leave at once may
// take the destination of one that waits.
func planPastDelays(p *planner, n *nodePlan, outcomes map[*v1.Pod]outcome) {
	delayed := slices.DeleteFunc(slices.Clone(n.pods), func(pod *podView) bool { return outcomes[pod.pod].result != status.Delayed })
	for _, each := range n.stages() {
		for _, pod := range delayed {
			each.viewOf(pod.pod).placed = false
		}
		clear(each.latest)
	}

	p.skipsDelays = true
	for pod, later := range planPods(p, n, delayed) {
		if later.result == status.Blocked {
			outcomes[pod] = later
		}
	}
}

// placeTogether blocks the pods of a failed node for which the other nodes lack the capacity. A plan checks
// each on its own, because deleting it loses nothing. But a pod that stays Pending is not protected.
func placeTogether(c *clusterView, n *nodePlan, outcomes map[*v1.Pod]outcome) {
	planned := &placement.Moves{}
	for _, p := range n.pods {
		if !outcomes[p.pod].leaves() || p.isOwned() {
			continue
		}
		switch to := (podGroup{p}).findDestination(c, nil, planned); {
		case to != "":
			c.Cluster.AddMove(planned, p.pod, to)
		case podGroup{p}.leavesForNewNode(c, n):
			why := move.Finding{Reason: move.AwaitingNode, Detail: "no other node can run the pod, but a new node like the failed one could"}
			outcomes[p.pod] = outcome{result: status.Delayed, way: outcomes[p.pod].way, why: why}
		default:
			outcomes[p.pod] = blockedBy(move.Finding{Reason: move.NowhereToGo, Remedy: "add capacity for the pods of one node", Detail: fmt.Sprintf(
				"pod %s would be deleted, but no node can run it beside the other pods that leave node %s", move.PodName(p.pod), n.name)}.Naming(p.pod))
		}
	}
}
