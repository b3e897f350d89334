package hacontroller

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// Kubernetes' taint eviction and pod garbage collector delete by name, from a queue. If the pod is gone by then,
// they delete its successor. So a pod stays while such a deletion is under way (ADR 42).
const (
	// requestInterval is the default rate of each controller in kube-controller-manager.
	requestInterval = time.Second / 20
	// An eviction takes up to evictionRequests, or failingRequests if all five tries to delete are denied.
	evictionRequests = 5
	failingRequests  = 11
	// deletionTimeout covers two periods of the garbage collector, or four tries at a webhook that hangs.
	deletionTimeout = 45 * time.Second
)

// WithAPIAvailability sets the function that returns how long the API server has been up, or zero during an outage.
// Kubernetes deletes no pod during an outage, so the wait for its deletions begins again afterwards.
func WithAPIAvailability(availableFor func() time.Duration) Option {
	return func(hac *HAController) { hac.apiAvailableFor = availableFor }
}

// deletionsByName is what is known of Kubernetes' deletions on one node.
type deletionsByName struct {
	now time.Time
	// since is when the operation first wanted to remove its pods by force.
	since time.Time
	// apiSince is when the API server last became available, or zero if that is not known.
	apiSince time.Time
	taints   taintHistory
	// collected is true if the garbage collector deletes pods of the node.
	collected bool
	// backlog is how long kube-controller-manager takes to send one request for each pod that it may be deleting.
	backlog time.Duration
}

// wait returns how long pod must keep its name, unless it changes.
func (d deletionsByName) wait(pod *v1.Pod) time.Duration {
	if !move.MayShareName(pod) {
		return 0
	}
	return max(d.waitForEviction(pod), d.waitForCollector(pod), 0)
}

// untilTimeout returns how long Kubernetes still has for a deletion that it began at start.
func (d deletionsByName) untilTimeout(start time.Time) time.Duration {
	timeout := deletionTimeout + failingRequests*d.backlog
	return move.Latest(start, d.apiSince).Add(timeout).Sub(d.now)
}

func (d deletionsByName) waitForEviction(pod *v1.Pod) time.Duration {
	starts := slices.DeleteFunc(d.taints.evictionStarts(pod), func(start time.Time) bool {
		return start.Sub(d.now) > move.EvictionLag || d.untilTimeout(start) <= 0
	})

	if len(starts) == 0 {
		return 0
	}

	last := slices.MaxFunc(starts, time.Time.Compare)
	untilTimeout := d.untilTimeout(last)
	switch {
	case pod.DeletionTimestamp == nil:
		// Kubernetes has yet to delete the pod. If the name were free by then, it would delete the successor.
		return untilTimeout
	case len(starts) == 1 && move.WasEvictedSince(pod, last):
		return 0
	}
	// The eviction of a terminating pod leaves no trace, so it gets the time that its requests take.
	end := move.Latest(last, move.DeletionTime(pod), d.apiSince).Add(move.EvictionLag + evictionRequests*d.backlog)
	return min(end.Sub(d.now), untilTimeout)
}

// waitForCollector leaves a finished pod to the garbage collector. Any other pod is safe from it: the collector
// first marks that pod Failed, by its UID, and gives up if the pod is gone.
func (d deletionsByName) waitForCollector(pod *v1.Pod) time.Duration {
	if !d.collected || !kube.Finished(pod) {
		return 0
	}
	return d.untilTimeout(d.since)
}

// isCollected reports whether the garbage collector deletes pods of a node, which is nil if it does not exist.
func isCollected(node *v1.Node) bool {
	if node == nil {
		return true
	}
	return !nodestate.Reported(node).Ready() && nodestate.HasOutOfService(node)
}

// deletionsOn collects what is known of Kubernetes' deletions on the node of op.
func (hac *HAController) deletionsOn(l *live, op *operation) deletionsByName {
	now := hac.clock.Now()
	p := op.progress

	if l.node != nil {
		hac.taints.observe(op.node, noExecuteTaints(l.node), now) // the cache may be behind
	}

	d := deletionsByName{now: now, since: cmp.Or(p.removingSince, now), taints: hac.taints.of(op.node), collected: isCollected(l.node)}
	d.apiSince = hac.apiAvailableSince(p, now)
	if len(d.taints) > 0 || d.collected {
		// The requests for a pod stay queued when the pod is gone.
		p.queuedPods = max(p.queuedPods, len(l.pods)+hac.podsOnOtherFailedNodes(op.node))
		d.backlog = time.Duration(p.queuedPods) * requestInterval
	}
	return d
}

// apiAvailableSince returns when the API server last became available, or zero if that is not known. The caller has
// just read from it.
func (hac *HAController) apiAvailableSince(p *progress, now time.Time) time.Time {
	if hac.apiAvailableFor == nil {
		return time.Time{}
	}
	if availableFor := hac.apiAvailableFor(); availableFor > 0 {
		p.readDespiteOutageAt = time.Time{}
		return now.Add(-availableFor)
	}

	// The first read that has worked ends the outage. Otherwise a probe that always fails would keep the pod for ever.
	p.readDespiteOutageAt = cmp.Or(p.readDespiteOutageAt, now)
	return p.readDespiteOutageAt
}

// podsOnOtherFailedNodes counts the pods whose deletions may be in the same queue.
func (hac *HAController) podsOnOtherFailedNodes(name string) (pods int) {
	nodes, _ := hac.caches.nodeLister.List(labels.Everything()) // a cache does not fail
	for _, node := range nodes {
		if node.Name != name && !nodestate.Reported(node).Ready() {
			pods += len(hac.caches.podsByNode(node.Name))
		}
	}
	return pods
}
