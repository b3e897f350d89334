package failover

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// resyncPeriod is the longest time for which an answer stands, in case a change was missed.
	resyncPeriod = 30 * time.Second
	// grantTTL is how long a grant is kept after the last decision that involved it.
	grantTTL = 10 * time.Minute
	// stopSlack is how long after its grace period a pod on a Ready node may
	// still be terminating before its kubelet counts as stuck. (Deletion
	// timestamps are of the API server's clock.)
	stopSlack = 30 * time.Second
	// idleGrace is how long Kubernetes may take to detach a failing volume that
	// no pod uses any more.
	idleGrace = 30 * time.Second
	// flushGrace replaces idleGrace if the failure is unconfirmed. kube-controller-manager waits as long
	// for an unmount before it detaches by force.
	flushGrace = 6 * time.Minute
)

// decider holds what one Decide derives from its snapshot.
type decider struct {
	s      Snapshot
	now    time.Time
	memory Memory
	status Brake
	// unconfirmed are the nodes that may soon count as failing as well.
	unconfirmed []string
	// holds are the nodes that are held, or about to be.
	holds map[string]bool
	// delayed has the first pod of each StatefulSet that a limit keeps from being a trial.
	delayed map[types.UID]*v1.Pod
	// pending are the unscheduled pods that are not being deleted.
	pending []*podView

	// nodes are the names of all nodes, in order.
	nodes      []string
	verdicts   map[volume.Key]volume.Verdict
	views      map[string]*nodeView
	pvByHandle map[volume.Handle][]string
	hasLead    map[string]bool
	records    map[string]volume.HoldRecord
	// down are nodes that do not respond, which their Ready condition may not show yet.
	down map[string]bool
}

// Decide returns an answer for every unhealthy volume. It is pure: the same snapshot and time give the
// same decision, and the snapshot is not modified.
func Decide(s Snapshot, now time.Time) Decision {
	d := &decider{
		s: s, now: now,
		memory:     s.Memory.clone(),
		nodes:      slices.Sorted(maps.Keys(s.Nodes)),
		verdicts:   map[volume.Key]volume.Verdict{},
		views:      map[string]*nodeView{},
		pvByHandle: map[volume.Handle][]string{},
		hasLead:    map[string]bool{},
		records:    map[string]volume.HoldRecord{},
		down:       map[string]bool{},
		delayed:    map[types.UID]*v1.Pod{},
	}
	d.memory.Spent = slices.DeleteFunc(d.memory.Spent, func(s Spending) bool { return now.Sub(s.At) >= rateWindow })
	for _, v := range s.Verdicts {
		if _, ok := s.Memory.Cleared[v.Key]; ok && v.Suspect() {
			d.memory.Cleared[v.Key] = struct{}{}
			continue
		}
		if old, ok := d.verdicts[v.Key]; !ok || worse(v, old) {
			d.verdicts[v.Key] = v
		}
	}
	for key, v := range d.verdicts {
		if v.Source == volume.SourceNode && v.FailsFromNode() {
			d.down[key.Node] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Volumes)) {
		if handle, ok := handleOf(s.Volumes[name], s.Policy.DriverName); ok {
			d.pvByHandle[handle] = append(d.pvByHandle[handle], name)
		}
	}
	for _, pod := range s.Pods[""] {
		if !kube.Finished(pod) && pod.DeletionTimestamp == nil {
			d.pending = append(d.pending, d.podView(pod))
		}
	}
	slices.SortFunc(d.pending, func(a, b *podView) int { return cmp.Compare(podName(a.pod), podName(b.pod)) })
	d.updateBreaker()
	d.countHolds()
	decision := Decision{}
	for _, v := range d.inOrder() {
		if answer, ok := d.answer(v); ok {
			if !answer.Look.IsZero() && !answer.Look.After(now) {
				// Requeueing for a time in the past would be a hot loop.
				answer.Look = now.Add(resyncPeriod)
			}
			decision.Answers = append(decision.Answers, answer)
			decision.Look = earlier(decision.Look, answer.Look)
		}
	}
	decision.Look = earlier(decision.Look, d.breakerDeadline())
	d.pruneMemory()
	d.status.Breaker, d.status.State = d.memory.Breaker, d.memory.Breaker.State()
	decision.Brake, decision.Memory = d.status, d.memory
	return decision
}

// answer handles the verdicts for which a move does not help, and calls checkMove for the rest.
func (d *decider) answer(v volume.Verdict) (Answer, bool) {
	a := Answer{Key: v.Key, Action: ActionMove}
	left := v.Suspect() && d.leftAttached(v.Key)
	if names := d.pvByHandle[v.Key.Handle]; len(names) == 1 {
		a.PV = names[0]
	}
	switch {
	case v.State == volume.StateDataLoss:
		a.add(ActionReport, CodeDataLoss, time.Time{}, "the driver reports lost data"+detail(v)+"; a move cannot bring it back, restore from a copy")
	case v.State == volume.StateDegraded:
		a.add(ActionReport, CodeDegraded, time.Time{}, "the volume works with reduced capability"+detail(v)+"; degraded volumes are not moved")
	case v.State != volume.StateInaccessible:
		return Answer{}, false
	case v.Key.Everywhere():
		a.add(ActionReport, CodeEverywhere, time.Time{}, "the volume may be inaccessible from every node"+detail(v)+"; a move cannot help, check the storage system")
	case v.Suspect() && !left && !d.moveStarted(v.Key):
		a.add(ActionReport, CodeSuspect, v.SuspectUntil, "the volume is no longer monitored on node "+v.Key.Node+" because it was detached or its pod is gone; the node stays suspect until "+formatTime(v.SuspectUntil))
	case !v.Confirmed && !left:
		a.add(ActionWait, CodeUnconfirmed, d.now.Add(resyncPeriod), "inaccessible from node "+v.Key.Node+detail(v)+", which is not confirmed yet")
	case d.s.Policy.Mode == ModeOff:
		a.add(ActionReport, CodeModeOff, time.Time{}, "failover is switched off; --failover-mode=observe shows what it would do")
	default:
		d.checkMove(&a, v)
	}
	return a, true
}

// moveStarted reports whether the volume is already being moved off the node. A move continues after
// the pod that reported the failure is gone, but that report is no evidence against a newer pod.
func (d *decider) moveStarted(key volume.Key) bool {
	c := d.closure(d.view(key.Node), d.volumesWithHandle(key.Handle))
	_, granted := d.ungranted(c)
	return len(c.volumes) > 0 && granted
}

// leftAttached reports whether the volume is still attached to the node although its pods are gone. A
// node that cannot unmount the volume is evidence of the failure.
func (d *decider) leftAttached(key volume.Key) bool {
	c := d.closure(d.view(key.Node), d.volumesWithHandle(key.Handle))
	return len(c.pods) == 0 && slices.ContainsFunc(c.volumes, func(m *member) bool { return m.attachment != nil })
}

// checkMove applies the rules to a confirmed failure on one node. The limits come last, so that a
// refused move does not count against them.
func (d *decider) checkMove(a *Answer, v volume.Verdict) {
	confirmed := "confirmed " + formatTime(v.ConfirmedAt)
	if !v.Confirmed {
		confirmed = "its pod was deleted before this was confirmed"
	}
	a.add(ActionMove, CodeConfirmedInaccessible, time.Time{},
		fmt.Sprintf("inaccessible from node %s since %s%s, %s", v.Key.Node, formatTime(v.Since), detail(v), confirmed))
	a.Look = d.now.Add(resyncPeriod)
	view := d.view(v.Key.Node)
	roots := d.find(a, view)
	if len(roots) == 0 {
		return
	}
	c := d.closure(view, roots)
	a.Closure = c.refs()
	id := c.node
	for _, m := range c.volumes {
		id += "/" + m.pv.Name
	}
	a.Lead, d.hasLead[id] = !d.hasLead[id], true
	if view.attachments[roots[0].Name] == nil && len(c.pods) == 0 {
		a.add(ActionReport, CodeNotAttached, time.Time{}, "the volume is not attached to node "+c.node+" and no pod there uses it; nothing to move")
		return
	}
	// Grants last as long as the closure fails. applyLimits sets Moving again.
	d.eachGrant(a.Closure, func(g *Grant) { g.Seen, g.Moving = d.now, false })
	d.checkStall(a, c)
	d.checkDriver(a)
	d.checkNode(a, v, view)
	d.checkVolumes(a, c)
	d.checkPods(a, c, view)
	d.checkFence(a, c, view)
	d.checkDestinations(a, c)
	if a.Action == ActionMove {
		d.applyLimits(a, c)
	}
}

// find returns the PersistentVolumes of the failing handle. It returns none if the snapshot lacks an
// object that the rules need.
func (d *decider) find(a *Answer, view *nodeView) []*v1.PersistentVolume {
	roots := d.volumesWithHandle(a.Key.Handle)
	switch {
	case !d.s.Synced:
		a.add(ActionWait, CodeNotSynced, time.Time{}, "the caches are not filled yet")
		return nil
	case view.node == nil && d.down[view.name] && d.s.Policy.Fence == FenceUnpublish:
		// The Node was deleted while it was down, so do not wait for it. A network fence would need its
		// addresses.
		view.node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: view.name}}
	case view.node == nil:
		a.add(ActionWait, CodeNodeMissing, time.Time{}, "there is no Node "+view.name)
		return nil
	case len(roots) == 0:
		a.add(ActionWait, CodeVolumeMissing, time.Time{}, "no PersistentVolume has the handle "+string(a.Key.Handle))
		return nil
	}
	return roots
}

// checkDriver requires a driver that uses attachments and is not paused.
func (d *decider) checkDriver(a *Answer) {
	driver := d.s.CSIDriver
	if driver == nil {
		a.add(ActionRefuse, CodeDriverMissing, time.Time{}, "there is no CSIDriver object "+d.s.Policy.DriverName+", so it is not known whether volumes are attached or a pause is set; create it")
		return
	}
	if !ptr.Deref(driver.Spec.AttachRequired, true) {
		a.add(ActionRefuse, CodeAttachNotRequired, time.Time{}, "the driver does not use attachments (attachRequired=false), so nothing would keep the old node from writing; move the pod by hand once the node is off")
	}
	if reason, ok := driver.Annotations[volume.AnnotationPaused]; ok && !kube.MeansNo(reason) {
		a.add(ActionRefuse, CodePaused, time.Time{}, fmt.Sprintf("failover of driver %s is paused (%s); remove annotation %s from the CSIDriver to resume", d.s.Policy.DriverName, reason, volume.AnnotationPaused))
	}
}

// checkNode refuses a paused node, and waits for a node that is down and cordoned, which suggests
// maintenance. A failure of the volume itself does not wait.
func (d *decider) checkNode(a *Answer, v volume.Verdict, view *nodeView) {
	if reason, ok := view.node.Annotations[volume.AnnotationPaused]; ok && !kube.MeansNo(reason) {
		a.add(ActionRefuse, CodePaused, time.Time{}, fmt.Sprintf("failover off node %s is paused (%s); remove annotation %s from the Node to resume", view.name, reason, volume.AnnotationPaused))
	}
	if v.Source == volume.SourceNode && view.node.Spec.Unschedulable {
		a.add(ActionWait, CodeMaintenance, time.Time{}, "node "+view.name+" is cordoned and does not respond, which suggests maintenance. If the node will not come back, uncordon it to move the pods")
	}
}

// checkFence requires a way to stop the node's writes: a fence, or the kubelet of a Ready node.
func (d *decider) checkFence(a *Answer, c *closure, view *nodeView) {
	canFence := d.canFence(view)
	switch taint := kube.PoweredOff(view.node, d.s.Policy.TrustShutdown); {
	case taint != "":
		a.add(ActionMove, CodeOutOfService, time.Time{}, "node "+view.name+" is off, by its taint "+taint)
	case !view.ready && !canFence:
		message := "node " + view.name + " is not Ready, so its pods cannot be evicted, and no fence is available; " + cmp.Or(d.s.Policy.FenceProblem, "set --fence") + ", or power it off and taint it " + v1.TaintNodeOutOfService
		if untrusted := kube.PoweredOff(view.node, volume.TrustShutdownAlways); untrusted != "" {
			message += ". Its taint " + untrusted + " is not trusted, because the machine may only be suspended (--trust-shutdown-taint)"
		}
		a.add(ActionRefuse, CodeNoFence, time.Time{}, message)
	case d.s.Policy.Fence == FenceNetwork && canFence:
		d.checkClusters(a, c, view)
	}
	if len(c.pods) == 0 {
		d.checkIdle(a, c, canFence)
	}
}

// checkClusters requires each volume's storage cluster to be known. Fencing another cluster would
// protect nothing.
func (d *decider) checkClusters(a *Answer, c *closure, view *nodeView) {
	for _, m := range c.volumes {
		if _, err := volume.NetworkFenceOf(view.node, kube.CSISource(m.pv)); err != nil {
			a.add(ActionRefuse, CodeNoFence, time.Time{}, "volume "+m.pv.Name+" cannot be fenced: "+err.Error())
		}
	}
}

// checkIdle gives Kubernetes time to detach a volume whose pod is gone. If the node cannot unmount the
// volume, the attachment blocks the next pod, so the volume is fenced even on a Ready node. An
// unconfirmed failure gets more time, because the node may still be flushing its cache.
func (d *decider) checkIdle(a *Answer, c *closure, canFence bool) {
	since := d.now
	for _, m := range c.volumes {
		if m.attachment == nil {
			continue
		}
		if t, ok := d.s.Memory.Idle[m.attachment.UID]; ok && t.Before(since) {
			since = t
		}
		d.memory.Idle[m.attachment.UID] = since
	}
	grace, why := idleGrace, ""
	if !d.verdicts[a.Key].Confirmed {
		grace, why = flushGrace, ". Its pod was deleted before the failure was confirmed, so the node may still be writing its cache"
	}
	switch until := since.Add(grace); {
	case !d.now.Before(until) && !canFence:
		a.add(ActionReport, CodeNotDetached, time.Time{}, "no pod on node "+c.node+" has used the volume since "+formatTime(since)+", but the node has not unmounted it, so Kubernetes attaches it to no other node; reboot the node, or set --fence")
	case !canFence:
		a.add(ActionReport, CodeNoUser, until, "no pod on node "+c.node+" uses the volume, and without a fence there is no pod to evict"+why)
	case d.now.Before(until):
		a.add(ActionWait, CodeDetaching, until, "no pod on node "+c.node+" uses the volume any more; Kubernetes has until "+formatTime(until)+" to detach it"+why)
	}
}

// canFence reports whether the node's access can be revoked.
func (d *decider) canFence(view *nodeView) bool {
	switch d.s.Policy.Fence {
	case FenceUnpublish:
		return true
	case FenceNetwork:
		return !view.ready
	default:
		return kube.PoweredOff(view.node, d.s.Policy.TrustShutdown) != ""
	}
}

// pruneMemory drops expired grants and workload histories.
func (d *decider) pruneMemory() {
	m := &d.memory
	maps.DeleteFunc(m.Grants, func(_ types.UID, g Grant) bool { return d.now.Sub(g.Seen) > grantTTL })
	for uid, g := range m.Grants {
		if g.Gone.IsZero() && !g.Seen.Equal(d.now) {
			g.Moving = false
			m.Grants[uid] = g
		}
	}
	maps.DeleteFunc(m.Workloads, func(_ Workload, h History) bool {
		return d.now.Sub(h.Last) > 2*d.s.Policy.Backoff.Max
	})
}

// worse orders two verdicts with the same key. The more severe state wins; on a tie the unconfirmed
// verdict does, so that uncertainty is kept.
func worse(a, b volume.Verdict) bool {
	if a.State != b.State {
		return a.State.Severity() > b.State.Severity()
	}
	return !a.Confirmed && b.Confirmed
}

// earlier returns the earlier of two times, of which zero means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
