package replacer

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

// NoProgressTimeout is how long a failover may stand still before the pods without data of its node are replaced. It may
// be waiting for one of them, such as DNS, a webhook or an attacher.
const NoProgressTimeout = 10 * time.Second

const (
	// createdWithin is how long a pod may lack a successor before any pod of its node may be the cause.
	// startsWithin is the same for a successor that exists.
	createdWithin, startsWithin = time.Minute, 2 * time.Minute
	// operatorActsWithin is how long a live operator may take to replace a pod that the failover has stopped.
	operatorActsWithin = 30 * time.Second
	// forgetAfter ends the wait for a successor that may never come. By then Kubernetes evicts the pods itself.
	forgetAfter = 5 * time.Minute
)

// progress follows the failover of one node. It outlasts the plan, which ends when the old pods are deleted.
type progress struct {
	// began is when the failover was first seen.
	began time.Time
	// awaited are the pods that are down, or were to leave and have no running successor.
	awaited map[types.UID]*v1.Pod
	// needs reports whether the failover is known to need a pod. It is nil until the failover has stood still.
	needs func(*v1.Pod) bool
	// leaving is the number of pods in the plan, and since is when it last changed.
	leaving int
	since   time.Time
	// deleted counts the pods that the replacer has deleted, by their ReplicaSet.
	deleted map[types.UID]int
	// tried is when it last tried to delete each pod.
	tried map[types.UID]time.Time
}

func newProgress(now time.Time) *progress {
	return &progress{began: now, since: now, awaited: map[types.UID]*v1.Pod{}, deleted: map[types.UID]int{}, tried: map[types.UID]time.Time{}}
}

// observe applies the current plan. A pod stays awaited while it is in the plan, or awaitsSuccessor is true for it.
func (p *progress) observe(t plan.Node, awaitsSuccessor func(*v1.Pod) bool, now time.Time) {
	if len(t.Leaving) != p.leaving {
		p.leaving = len(t.Leaving)
		p.since = now
	}

	for uid, pod := range p.awaited {
		if now.Sub(p.since) > forgetAfter || !awaitsSuccessor(pod) {
			delete(p.awaited, uid)
		}
	}
	for _, pod := range slices.Concat(t.Down, t.Leaving) {
		p.awaited[pod.UID] = pod
	}
}

func (p *progress) isOverdue(now time.Time) bool {
	return now.Sub(p.since) >= NoProgressTimeout
}

// isAtADeadEnd reports whether a pod still lacks its successor so long after the failover began that any pod of the node
// may be the cause.
func (c *Controller) isAtADeadEnd(p *progress, now time.Time) bool {
	for _, old := range p.awaited {
		timeout := createdWithin
		if c.hasSuccessor(old) {
			timeout = startsWithin
		}
		if now.Sub(p.began) >= timeout {
			return true
		}
	}

	// The operator that is missing may be on any failed node.
	for _, each := range c.failovers {
		if c.lacksOperator(each, now) {
			return true
		}
	}
	return false
}

// lacksOperator reports whether a failover has removed a pod, and its operator has not created a successor in time. That
// time is short, because the failover may have caused this outage: on a node that is only cut off, the pod still worked.
func (c *Controller) lacksOperator(p *progress, now time.Time) bool {
	if now.Sub(p.since) < operatorActsWithin {
		return false
	}

	for _, old := range p.awaited {
		if move.OperatorGroup(old) != "" && c.isGone(old) && !c.hasSuccessor(old) {
			return true
		}
	}
	return false
}

func (c *Controller) isGone(old *v1.Pod) bool {
	return !slices.ContainsFunc(c.podsByNode(old.Spec.NodeName), func(pod *v1.Pod) bool { return pod.UID == old.UID })
}

// hasSuccessor reports whether a pod that is not on the failed node uses one of a pod's claims. It need not have started.
func (c *Controller) hasSuccessor(old *v1.Pod) bool {
	isElsewhere := func(pod *v1.Pod) bool { return pod.Spec.NodeName != old.Spec.NodeName && !kube.Finished(pod) }
	for _, claim := range kube.ClaimNames(old) {
		if slices.ContainsFunc(c.podsByClaim(old.Namespace+"/"+claim), isElsewhere) {
			return true
		}
	}
	return false
}

// awaitsSuccessor reports whether a pod was deleted, and one of its claims is not in use by a started pod again. A pod
// that is neither deleted nor in the plan stays, for example because of a pause.
func (c *Controller) awaitsSuccessor(old *v1.Pod) bool {
	needsNone := func(pod *v1.Pod) bool {
		if pod.UID == old.UID {
			return pod.DeletionTimestamp == nil
		}
		return pod.Spec.NodeName != old.Spec.NodeName && move.HasStarted(pod)
	}
	for _, claim := range kube.ClaimNames(old) {
		if !slices.ContainsFunc(c.podsByClaim(old.Namespace+"/"+claim), needsNone) {
			return true
		}
	}
	return false
}
