package failover

import (
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/backoff"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Memory is what one decision leaves for the next.
type Memory struct {
	Breaker Breaker
	// Trials are the moves that the half-open circuit breaker let through, until
	// they have succeeded.
	Trials []Trial
	// Cleared are volumes that a successful trial moved off their node: the node is
	// suspected of them no longer.
	Cleared map[volume.Key]struct{}
	// Spent are the moves of the last minute, oldest first.
	Spent []Spending
	// Grants are the moves that have passed the limits, by UID of the pod or
	// of the VolumeAttachment.
	Grants map[types.UID]Grant
	// Workloads are the moves of a workload so far.
	Workloads map[Workload]History
	// Idle tells since when an attachment of a failing volume has had no pod.
	Idle map[types.UID]time.Time
}

// Spending is a number of pods granted at a time.
type Spending struct {
	At   time.Time
	Pods int
}

// Grant is a move that has passed the limits.
type Grant struct {
	At time.Time
	// Seen is when a decision last concerned it.
	Seen time.Time
	// Node is the one that is left.
	Node string
	// Moving is true while the last answer was to move it.
	Moving bool
	// Pod is the pod as it was; nil for a VolumeAttachment.
	Pod *v1.Pod
	// Gone is when the object was first missing from its node.
	Gone time.Time
}

// Workload names what fails over again and again, across the pods that come
// and go.
type Workload struct {
	// Owner is the UID of the pods' controller, or of a pod without one.
	Owner types.UID
	// Member tells apart the pods of one owner that keep their volume: the
	// pod's name in a StatefulSet, else the name of the first claim.
	Member string
}

// History is how often a workload was moved, and when last.
type History struct {
	Moves int
	Last  time.Time
}

// clone makes a copy that may be changed. Cleared and Idle start empty: only what is
// still suspected, or idle now, is carried over.
func (m Memory) clone() Memory {
	c := Memory{
		Breaker:   m.Breaker,
		Trials:    slices.Clone(m.Trials),
		Cleared:   map[volume.Key]struct{}{},
		Spent:     slices.Clone(m.Spent),
		Grants:    map[types.UID]Grant{},
		Workloads: map[Workload]History{},
		Idle:      map[types.UID]time.Time{},
	}
	maps.Copy(c.Grants, m.Grants)
	maps.Copy(c.Workloads, m.Workloads)
	return c
}

// rateWindow is the time over which Policy.MovesPerMinute counts.
const rateWindow = time.Minute

// applyLimits lets a move pass that nothing else speaks against, or makes it
// wait. What has passed once is not counted again in the rate, but a mass failure
// stops it still.
func (d *decider) applyLimits(a *Answer, c *closure) {
	d.checkBreaker(a)
	if until := d.s.Started.Add(d.s.Policy.HoldOff); d.now.Before(until) {
		a.add(ActionWait, CodeHoldOff, until, "nothing moves until "+stamp(until)+" after a start or a change of leader (--hold-off)")
	}
	if a.Action == ActionMove {
		d.checkHolds(a, c)
	}
	fresh := d.ungranted(c)
	granted := len(fresh) == 0 && d.grantedAll(c)
	if !granted {
		d.checkBackoff(a, fresh)
		d.checkRate(a, len(fresh))
	}
	if a.Action != ActionMove {
		return
	}
	if granted {
		a.add(ActionMove, CodeAlreadyGranted, time.Time{}, "the move has passed the limits before")
	} else {
		d.grant(c, fresh)
	}
	d.eachGrant(a.Closure, func(g *Grant) { g.Moving = true })
	d.try(a.Closure)
	d.holds[c.node] = true
}

// checkRate lets through what the last minute leaves room for, and a closure
// larger than the rate once nothing else was moved.
func (d *decider) checkRate(a *Answer, pods int) {
	all := slices.Concat(d.inherited(), d.memory.Spent)
	spent := 0
	for _, s := range all {
		spent += s.Pods
	}
	room := d.s.Policy.MovesPerMinute - spent
	if pods == 0 || pods <= room || spent == 0 {
		return
	}
	until := d.now
	for _, s := range all {
		room += s.Pods
		until = s.At.Add(rateWindow)
		if pods <= room {
			break
		}
	}
	a.add(ActionWait, CodeRateLimited, until, fmt.Sprintf("%d pods were moved within a minute (--moves-per-minute=%d)", spent, d.s.Policy.MovesPerMinute))
}

// inherited lists what earlier leaders have moved within the minute, oldest
// first, so that a process which dies and starts again has not its full rate each
// time. What they remembered is lost, but each volume was held before its pods
// went: a held volume counts as a pod.
func (d *decider) inherited() []Spending {
	if d.now.Sub(d.s.Started) >= rateWindow {
		return nil
	}
	var spent []Spending
	for _, name := range d.nodes {
		value, ok := d.s.Nodes[name].Annotations[volume.HoldKey(d.s.Policy.DriverName)]
		if !ok {
			continue
		}
		record, err := volume.ParseHoldRecord(value)
		if err != nil {
			continue // Who walks says so.
		}
		for _, held := range record.Volumes {
			if at := record.HeldSince(held).Time; at.Before(d.s.Started) && d.now.Sub(at) < rateWindow {
				spent = append(spent, Spending{At: at, Pods: 1})
			}
		}
	}
	slices.SortStableFunc(spent, func(a, b Spending) int { return a.At.Compare(b.At) })
	return spent
}

// checkBackoff makes a workload wait that was moved again and again: the next
// node does not help it.
func (d *decider) checkBackoff(a *Answer, fresh []*podView) {
	for _, p := range fresh {
		h, ok := d.s.Memory.Workloads[workloadOf(p)]
		if !ok {
			continue
		}
		if until := h.Last.Add(d.s.Policy.Backoff.after(h.Moves)); d.now.Before(until) {
			a.add(ActionWait, CodeBackoff, until, fmt.Sprintf("pod %s or its predecessors were moved %d times, last at %s; the next move is not before %s", podName(p.pod), h.Moves, stamp(h.Last), stamp(until)))
		}
	}
}

// after returns the delay that follows a number of moves.
func (b Backoff) after(moves int) time.Duration {
	if moves < b.Free {
		return 0
	}
	return backoff.Exponential(b.Initial, b.Max, moves-b.Free+1)
}

// workloadOf names what a pod is an incarnation of.
func workloadOf(p *podView) Workload {
	owner := metav1.GetControllerOf(p.pod)
	switch {
	case owner == nil:
		return Workload{Owner: p.pod.UID}
	case owner.Kind == "StatefulSet":
		return Workload{Owner: owner.UID, Member: p.pod.Name}
	}
	w := Workload{Owner: owner.UID}
	for i := range p.pod.Spec.Volumes {
		if claim := p.pod.Spec.Volumes[i].PersistentVolumeClaim; claim != nil {
			w.Member = claim.ClaimName
			break
		}
	}
	return w
}

// ungranted lists the pods of a closure that have not passed the limits.
func (d *decider) ungranted(c *closure) []*podView {
	var fresh []*podView
	for _, p := range c.pods {
		if _, ok := d.memory.Grants[p.pod.UID]; !ok {
			fresh = append(fresh, p)
		}
	}
	return fresh
}

// grantedAll reports whether every attachment of the closure has passed.
func (d *decider) grantedAll(c *closure) bool {
	for _, m := range c.volumes {
		if m.attachment == nil {
			return false
		}
		if _, ok := d.memory.Grants[m.attachment.UID]; !ok {
			return false
		}
	}
	return true
}

// grant spends what the move costs.
func (d *decider) grant(c *closure, fresh []*podView) {
	m := &d.memory
	if len(fresh) > 0 {
		m.Spent = append(m.Spent, Spending{At: d.now, Pods: len(fresh)})
	}
	for _, p := range fresh {
		m.Grants[p.pod.UID] = Grant{At: d.now, Seen: d.now, Node: c.node, Pod: p.pod}
		// History counts against the snapshot: the replicas of one owner that
		// go together are one move.
		w := workloadOf(p)
		m.Workloads[w] = History{Moves: d.s.Memory.Workloads[w].Moves + 1, Last: d.now}
	}
	for _, vol := range c.volumes {
		m.Grants[vol.attachment.UID] = Grant{At: d.now, Seen: d.now, Node: c.node}
	}
}

// touch keeps the grants of a closure that still fails.
func (d *decider) touch(c Closure) {
	d.eachGrant(c, func(g *Grant) { g.Seen, g.Moving = d.now, false })
}

// eachGrant changes the grants of a closure.
func (d *decider) eachGrant(c Closure, change func(*Grant)) {
	apply := func(uid types.UID) {
		if g, ok := d.memory.Grants[uid]; ok {
			change(&g)
			d.memory.Grants[uid] = g
		}
	}
	for _, pod := range c.Pods {
		apply(pod.UID)
	}
	for _, vol := range c.Volumes {
		apply(vol.AttachmentUID)
	}
}
