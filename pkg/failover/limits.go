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

// Memory is the state that one decision hands to the next.
type Memory struct {
	Breaker Breaker
	// Trials are the moves that the half-open circuit breaker let through, until
	// they have succeeded.
	Trials []Trial
	// Cleared has the volumes that a successful trial moved off their node. Their suspect verdicts are
	// ignored.
	Cleared map[volume.Key]struct{}
	// Spent are the moves of the last minute, oldest first.
	Spent []Spending
	// Grants are the moves that have passed the limits, by UID of the pod or
	// of the VolumeAttachment.
	Grants map[types.UID]Grant
	// Workloads are the moves of a workload so far.
	Workloads map[Workload]History
	// Idle is the time since which each attachment of a failing volume has had no pod.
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
	// Node is the node that the object leaves.
	Node string
	// Moving is true while the last answer was to move it.
	Moving bool
	// Pod is the pod as it was; nil for a VolumeAttachment.
	Pod *v1.Pod
	// Gone is when the object was first missing from its node.
	Gone time.Time
}

// Workload identifies a pod across its replacements.
type Workload struct {
	// Owner is the UID of the pods' controller, or of a pod without one.
	Owner types.UID
	// Member distinguishes the pods of one owner: the pod's name in a StatefulSet, otherwise the name of
	// its first claim.
	Member string
}

// History is how often a workload was moved, and when last.
type History struct {
	Moves int
	Last  time.Time
}

// clone returns a mutable copy. Cleared and Idle start empty, and Decide adds back the entries that
// still apply.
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

// applyLimits grants or postpones a move that all other rules allow. A granted move counts towards the
// rate only once, but a mass failure still stops it.
func (d *decider) applyLimits(a *Answer, c *closure) {
	d.checkBreaker(a)
	if until := d.s.Started.Add(d.s.Policy.HoldOff); d.now.Before(until) {
		a.add(ActionWait, CodeHoldOff, until, "nothing moves until "+formatTime(until)+" after a start or a change of leader (--hold-off)")
	}
	if a.Action == ActionMove {
		d.checkHolds(a, c)
	}
	fresh, granted := d.ungranted(c)
	if !granted {
		d.checkBackoff(a, fresh)
		d.checkRate(a, len(fresh))
		d.checkOrdinals(a, fresh)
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
	d.startTrial(a.Closure)
	d.holds[c.node] = true
}

// checkRate limits the pods moved per minute. A closure larger than the limit moves after a minute
// without other moves.
func (d *decider) checkRate(a *Answer, pods int) {
	all := slices.Concat(d.inherited(), d.memory.Spent)
	spent := 0
	for _, s := range all {
		spent += s.Pods
	}
	capacity := d.s.Policy.MovesPerMinute - spent
	if pods == 0 || pods <= capacity || spent == 0 {
		return
	}
	until := d.now
	for _, s := range all {
		capacity += s.Pods
		until = s.At.Add(rateWindow)
		if pods <= capacity {
			break
		}
	}
	a.add(ActionWait, CodeRateLimited, until, fmt.Sprintf("%d pods were moved within a minute (--moves-per-minute=%d)", spent, d.s.Policy.MovesPerMinute))
}

// inherited estimates the moves of earlier leaders in the last minute, oldest first, so that a restart
// does not reset the rate. Each volume in a hold record counts as one pod.
func (d *decider) inherited() []Spending {
	if d.now.Sub(d.s.Started) >= rateWindow {
		return nil
	}
	var spent []Spending
	for _, name := range d.nodes {
		record := d.holdRecord(name)
		for _, held := range record.Volumes {
			if at := record.HeldSince(held).Time; at.Before(d.s.Started) && d.now.Sub(at) < rateWindow {
				spent = append(spent, Spending{At: at, Pods: 1})
			}
		}
	}
	slices.SortStableFunc(spent, func(a, b Spending) int { return a.At.Compare(b.At) })
	return spent
}

// holdRecord parses a node's hold, once. An unreadable record is empty; hacontroller reports it.
func (d *decider) holdRecord(name string) volume.HoldRecord {
	key := volume.HoldKey(d.s.Policy.DriverName)
	node := d.s.Nodes[name]
	if node == nil || node.Annotations[key] == "" {
		return volume.HoldRecord{}
	}
	return once(d.records, name, func() volume.HoldRecord {
		record, _ := volume.ParseHoldRecord(node.Annotations[key])
		return record
	})
}

// checkBackoff delays a workload that has been moved repeatedly, since another node is unlikely to
// help.
func (d *decider) checkBackoff(a *Answer, fresh []*podView) {
	for _, p := range fresh {
		h, ok := d.s.Memory.Workloads[workloadOf(p)]
		if !ok {
			continue
		}
		if until := h.Last.Add(d.s.Policy.Backoff.after(h.Moves)); d.now.Before(until) {
			a.add(ActionWait, CodeBackoff, until, fmt.Sprintf("pod %s or its predecessors were moved %d times, last at %s; the next move is not before %s", podName(p.pod), h.Moves, formatTime(h.Last), formatTime(until)))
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

// ungranted lists the pods of a closure that have not passed the limits. granted is true if all its
// pods and attachments have.
func (d *decider) ungranted(c *closure) (fresh []*podView, granted bool) {
	has := func(uid types.UID) bool { _, ok := d.memory.Grants[uid]; return ok }
	for _, p := range c.pods {
		if !has(p.pod.UID) {
			fresh = append(fresh, p)
		}
	}
	return fresh, len(fresh) == 0 && !slices.ContainsFunc(c.volumes, func(m *member) bool { return m.attachment == nil || !has(m.attachment.UID) })
}

// grant charges the move to the rate and to its workloads.
func (d *decider) grant(c *closure, fresh []*podView) {
	m := &d.memory
	if len(fresh) > 0 {
		m.Spent = append(m.Spent, Spending{At: d.now, Pods: len(fresh)})
	}
	for _, p := range fresh {
		m.Grants[p.pod.UID] = Grant{At: d.now, Seen: d.now, Node: c.node, Pod: p.pod}
		// Count from the snapshot, so that replicas that move together count as one move.
		w := workloadOf(p)
		m.Workloads[w] = History{Moves: d.s.Memory.Workloads[w].Moves + 1, Last: d.now}
	}
	for _, vol := range c.volumes {
		m.Grants[vol.attachment.UID] = Grant{At: d.now, Seen: d.now, Node: c.node}
	}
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

// successorTimeout is how long a moved pod counts as pending while its replacement is being created.
const successorTimeout = 10 * time.Second

// countHolds collects the nodes that are held, or about to be: a move that was
// granted holds its node before the first pod goes.
func (d *decider) countHolds() {
	d.holds = map[string]bool{}
	for name, node := range d.s.Nodes {
		if d.held(node) {
			d.holds[name] = true
		}
	}
	there := map[types.UID]bool{}
	for node := range d.s.Pods {
		for _, pod := range d.s.Pods[node] {
			there[pod.UID] = true
		}
		for _, va := range d.s.Attachments[node] {
			there[va.UID] = true
		}
	}
	for uid, g := range d.memory.Grants {
		switch {
		case !there[uid] && g.Gone.IsZero():
			g.Gone = d.now
		case there[uid]:
			g.Gone = time.Time{}
			if g.Moving && d.s.Nodes[g.Node] != nil {
				d.holds[g.Node] = true
			}
		}
		d.memory.Grants[uid] = g
	}
}

// checkHolds keeps the number of held nodes within the circuit breaker's limit, and leaves a node for
// every pending pod. It counts planned holds too, because nodes that fail together are handled before
// any is held.
func (d *decider) checkHolds(a *Answer, c *closure) {
	from := d.s.Nodes[c.node]
	held := maps.Clone(d.holds)
	held[c.node] = true
	comesBack := d.remounts(c) // The hold is over as soon as the volumes are unmounted.
	for _, group := range groups(c, d.view(c.node)) {
		if !comesBack && d.destination(group, from, held, nil) == "" {
			a.add(ActionWait, CodeNodesHeld, time.Time{}, fmt.Sprintf(
				"the nodes that could take pod %s are held, or about to be, after a failover (%s). The pod is moved when one of these holds is released", podName(group[0].pod), formatNames(slices.Sorted(maps.Keys(d.holds)))))
			return
		}
	}
	if d.holds[c.node] || from == nil { // a Node that was deleted is not held
		return
	}
	// Nodes that are not Ready do not count: they accept no pods anyway, and their repair may take long.
	up := slices.DeleteFunc(slices.Sorted(maps.Keys(d.holds)), func(name string) bool { return !d.ready(name) })
	if d.status.Limit >= 0 && len(up) >= d.status.Limit {
		a.add(ActionWait, CodeHoldLimit, time.Time{}, fmt.Sprintf(
			"the move would hold node %s, but these Ready nodes are already held: %s. The limit is %d (--max-failing-nodes=%s). The pod is moved when one of these holds is released",
			c.node, formatNames(up), d.status.Limit, d.s.Policy.MaxFailingNodes.String()))
		return
	}
	if pod := d.stranded(c, held); pod != nil && !comesBack {
		a.add(ActionWait, CodeLastNode, time.Time{}, fmt.Sprintf(
			"pod %s waits for a node, and %s is the only one left that could take it. Uncordon or repair another node for it", podName(pod), c.node))
	}
}

// stranded finds a pod that would have no node left if the closure's node were held too: a pending
// pod with a volume of the driver, or a pod that another move is taking off its node.
func (d *decider) stranded(c *closure, held map[string]bool) *v1.Pod {
	needsNode := func(p *podView, from *v1.Node) bool {
		group := []*podView{p}
		return d.fits(group, d.s.Nodes[c.node], from) && d.destination(group, from, held, nil) == ""
	}
	for _, p := range d.pending {
		if slices.ContainsFunc(p.uses, func(u use) bool { return u.ours }) && needsNode(p, nil) {
			return p.pod
		}
	}
	for _, uid := range slices.Sorted(maps.Keys(d.memory.Grants)) {
		g := d.memory.Grants[uid]
		own := slices.ContainsFunc(c.pods, func(p *podView) bool { return p.pod.UID == uid })
		if g.Pod == nil || own || !g.Moving || !g.Gone.IsZero() && d.now.Sub(g.Gone) >= successorTimeout {
			continue
		}
		if from := d.s.Nodes[g.Node]; from != nil && needsNode(d.podView(g.Pod), from) {
			return g.Pod
		}
	}
	return nil
}

// held reports whether our own taint keeps pods off the node.
func (d *decider) held(node *v1.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Key == volume.HoldKey(d.s.Policy.DriverName) })
}
