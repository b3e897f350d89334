package outage

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// stepWaits names the wait of a step for which its controller gives no reason.
var stepWaits = map[status.Step]move.Reason{
	status.Holding: move.StepHolding, status.Evicting: move.StepEvicting, status.Fencing: move.StepFencing,
	status.Deleting: move.StepDeleting, status.Detaching: move.StepDetaching, status.Starting: move.StepStarting,
	status.Detecting: move.Unconfirmed, status.Waiting: move.StepFencing,
}

// explanation is what a pod that is down waits for.
type explanation struct {
	step      status.Step
	why       move.Finding
	lastError string
	// since is when the wait began, if the objects show that.
	since time.Time
	// failing is true if the step fails although it has no lastError, as for a pod that cannot be scheduled.
	failing bool
	// hasFailed is true if the API objects show that the step has been failing for so long that the outage is blocked.
	hasFailed bool
	// nextObstacle would keep the pod down even if a user removed the first one. It is zero if none is known.
	nextObstacle move.Finding
	// cause is the deeper reason for the wait, such as a csi-attacher that hangs, or zero. Status shows cause and
	// causeError in place of why and lastError, but the deadline still comes from why.
	cause      move.Finding
	causeError string
	// final is true if the API objects explain the outage fully, so that the reports of the controllers are ignored.
	final bool
}

// shown returns the finding that status shows: the cause if one is known, and otherwise the wait itself.
func (e explanation) shown() move.Finding { return cmp.Or(e.cause, e.why) }

func (e explanation) shownError() string {
	if e.cause.Reason != "" {
		return e.causeError
	}
	return e.lastError
}

func (e explanation) isFailing() bool { return e.failing || e.lastError != "" || e.causeError != "" }

func (e explanation) because(reason move.Reason, detail string) explanation {
	e.why = move.Finding{Reason: reason, Detail: detail}
	return e
}

// activity is what the controllers report about one pod and its node.
type activity struct {
	// moves are those of the pod, or of its volumes.
	moves  []move.Progress
	fences []status.Wait
	// switchesOff is true once the escalation has reached the machine fence, after which Kubernetes deletes all the node's pods.
	switchesOff bool
	// showsLife is true if the node does not report, although its machine answers.
	showsLife bool
	// failingStorage describes each storage system that fails on many nodes at once.
	failingStorage map[move.Storage]move.Finding
}

func groupBy[T any](items []T, key func(T) string) map[string][]T {
	groups := map[string][]T{}
	for _, item := range items {
		groups[key(item)] = append(groups[key(item)], item)
	}
	return groups
}

// explainAll returns the outages as status shows them. It also updates the wait of each one in found.
func (t *Tracker) explainAll(found map[string]outage) (outages []status.Outage) {
	if len(found) == 0 {
		return nil
	}

	troubles := t.cfg.Failover.Plan()
	moves := indexMoves(slices.Concat(t.cfg.Operations(), troubles.Pending()))
	fences := groupBy(t.cfg.FenceWaits(), func(w status.Wait) string { return w.Node })
	failingStorage := t.describeFailingStorage(troubles.FailingStorage, found)
	fencedAlive := t.findWorkingPodsInFence()
	subjectOf := t.Subjects()
	alive := t.cfg.Leases.Evidence().Alive
	now := t.cfg.Clock.Now()

	// A user pastes all commands of one status, so they may cordon only one node. The order keeps that the same one.
	var toCordon string
	for _, name := range slices.Sorted(maps.Keys(found)) {
		o := found[name]
		if o.isOrdinaryStart(now) {
			continue
		}

		_, showsLife := alive[o.node]
		pod, volumes := move.PodName(o.pod), t.volumeNamesOf(o.pod)
		e := t.explain(&o, activity{
			// A volume that fails everywhere has a move without a node.
			moves:  slices.Concat(moves.of(o.node, pod, volumes), moves.of("", pod, volumes)),
			fences: fences[o.node], switchesOff: troubles.Nodes[o.node].Machine != 0, showsLife: showsLife, failingStorage: failingStorage,
		})
		e = e.warnOfRestarts(fencedAlive)

		subject := subjectOf(o.node)
		if toCordon != o.node {
			subject.OtherCordoned = cmp.Or(subject.OtherCordoned, toCordon)
		}
		o.observe(e, subject, now)
		found[name] = o

		described := t.describe(&o, e, subject, now)
		if move.Cordons(described.Command) {
			toCordon = o.node
		}
		outages = append(outages, described)
	}
	return outages
}

// explain adds what the controllers report to what the objects show.
func (t *Tracker) explain(o *outage, a activity) explanation {
	e := t.explainByObjects(o)
	if e.final {
		return e
	}

	if m, found := chooseMove(a.moves); found && e.step != status.Starting {
		e = e.withMove(o, m, a.switchesOff)
	}
	for _, w := range a.fences {
		e = e.withFenceWait(w)
	}

	switch reason := e.why.Reason; {
	case reason == move.MountFails: // The kubelet has had errors for a minute already.
		e.since = move.Earlier(o.since, podstate.WaitingSince(o.pod))
		e.hasFailed = true
	case reason == move.HeldUntilClean: // It lasts until a user reboots the node.
		e.failing = true
	case o.relapsed && slices.Contains([]move.Reason{move.Unconfirmed, move.NodeFlaps, move.WorkloadBackoff}, reason):
		e.failing = true
	}

	e = t.addCause(o, e, a)
	if !t.cfg.Drivers.IsCluster() && o.kind != status.Stuck {
		e = e.withWaitForEarlierAttach()
	}
	return e
}

// withWaitForEarlierAttach words the remedy of a sidecar's fence that has no error. The sidecar does not call the driver
// while it waits out an uncertain attach, so the driver's log may show nothing of the fence.
func (e explanation) withWaitForEarlierAttach() explanation {
	if e.why.Reason != move.StepFencing || e.why.Remedy != "" || e.cause.Reason != "" || e.isFailing() {
		return e
	}

	e.cause = e.why
	e.cause.Remedy = "after a change of leader or an attach that timed out, wait for up to ha-sidecar's --timeout, " +
		"because the fence begins only once no earlier attach can take effect; if it takes longer, check the driver's log"
	return e
}

// withMove explains an outage by its move, unless the objects show more.
func (e explanation) withMove(o *outage, m move.Progress, switchesOff bool) explanation {
	// The objects already show that the failure is unconfirmed, and with the detail.
	if m.Why.Reason == move.Unconfirmed && e.step == status.Detecting {
		return e
	}

	// A volume without a pod keeps nothing down yet. Kubernetes detaches that of an evicted pod, and the machine's fence
	// begins once a successor waits.
	if m.Why.Reason == move.NoUser && (o.kind == status.LostPath || m.Why.Until.IsZero()) {
		return e
	}

	switch {
	case m.Step == status.Observed:
		e.step = m.Step
		e.why = move.Finding{Reason: move.OnlyObserving, Detail: e.why.Detail}
	case m.Step == status.Refused && switchesOff:
		return explanation{step: status.Waiting, nextObstacle: m.NextObstacle}.because(move.PowerOff, "")
	case m.Why.Reason == move.StepFencing:
		return explanation{step: status.Fencing}.because(move.StepFencing, "")
	case m.Why.Reason != "":
		return explanation{step: m.Step, why: m.Why, nextObstacle: m.NextObstacle}
	case stepWaits[m.Step] == e.why.Reason:
		e.lastError = m.Message
	default:
		return explanation{step: m.Step, lastError: m.Message}.because(stepWaits[m.Step], e.why.Detail)
	}
	return e
}

// withFenceWait adds what a fence of the node reports, if that fence could end the outage.
func (e explanation) withFenceWait(w status.Wait) explanation {
	if e.why.Reason == move.PowerOff && w.Reason == string(move.PowerOffDelayed) {
		e.why = move.Finding{Reason: move.PowerOffDelayed, Detail: w.Message, Until: w.Deadline}
	}

	switch row := e.why.Reason.Row(); {
	case !row.EndsIfOff, w.LastError == "":
		return e // the power fence does not fail, or the pod does not wait for it
	case row.AwaitsReturn: // The device may be part of the maintenance, so its error is no failure of the step.
		e.nextObstacle = cmp.Or(e.nextObstacle, move.Finding{Reason: move.PowerOff, Detail: "the power fence fails: " + w.LastError})
	default:
		e.lastError = cmp.Or(e.lastError, w.LastError)
	}
	return e
}

// explainByObjects explains an outage by the pod, its node and its VolumeAttachments alone.
func (t *Tracker) explainByObjects(o *outage) explanation {
	starting := explanation{step: status.Starting}
	switch local := t.findLocalVolume(o); {
	case o.inline != nil:
		return explainInlineFailure(o)
	case local != nil:
		return explainLocalVolume(o, local)
	case o.gone:
		return explanation{step: status.Starting, why: t.explainNoSuccessor(o.pod)}
	case o.runsTwice:
		return explanation{step: status.Refused, final: true}.because(move.SecondWriter,
			"the pod may still write its volume on node "+o.node+", and "+podstate.DescribeOwner(o.pod)+" has started a second copy on another node")
	case o.pod.Spec.NodeName == o.node && !o.stayed && o.kind != status.Stuck && len(t.ourVolumesOf(o.pod)) == 0:
		return explanation{step: status.Refused, why: move.Finding{
			Reason: move.NotWatched, Detail: move.Join(", and ", o.detail, "ha-sidecar watches no volume of the pod, so it does not move it"),
		}}
	case !podstate.IsActive(o.pod):
		return t.explainStop(o)
	case o.pod.Spec.NodeName == "":
		return t.explainUnscheduled(o)
	case o.kind == status.Stuck:
		return t.explainStart(o.pod)
	case o.stayed && t.isCutOff(o.pod):
		return starting.because(move.HeldUntilClean, "node "+o.node+" is back, but the storage refuses it until its old mounts are gone")
	case o.stayed && !podstate.WaitingSince(o.pod).IsZero():
		return t.explainStart(o.pod)
	case o.stayed && o.relapsed:
		return starting.because(move.NodeFlaps, "node "+o.node+" keeps failing and coming back, and the pod does not become Ready there")
	case o.stayed:
		return starting.because(move.StepStarting, "the failure on node "+o.node+" has ended, but the pod is not Ready again yet")
	case !o.isSuccessor:
		return explanation{step: status.Detecting}.because(t.undetected, o.detail)
	}

	if va := t.findAwaitedDetach(o); va != nil {
		return explainDetach(va)
	}

	e := t.explainStart(o.pod)
	e.since = time.Time{} // part of that time went to the detach
	return e
}

// findAwaitedDetach returns a VolumeAttachment on the old node that keeps the successor from starting, or nil.
func (t *Tracker) findAwaitedDetach(o *outage) *storagev1.VolumeAttachment {
	if o.pod.Spec.NodeName == o.node || move.HasStarted(o.pod) {
		return nil
	}

	for _, pv := range t.volumeNamesOf(o.pod) {
		if va := t.attachmentOf(pv, o.node); va != nil {
			return va
		}
	}
	return nil
}

// explainDetach explains a successor whose volume is still attached to the old node.
func explainDetach(va *storagev1.VolumeAttachment) explanation {
	node := va.Spec.NodeName
	e := explanation{step: status.Detaching}.because(move.StepDetaching, fmt.Sprintf("the successor waits for VolumeAttachment %s to leave node %s", va.Name, node))

	// The attacher has no work until Kubernetes deletes the attachment, which waits for the node.
	if va.DeletionTimestamp == nil {
		e.why.Detail += ", which has not released the volume yet"
		e.why.Remedy = "check the kubelet of node " + node + " and the log of the driver's node plugin there, and let a check of the filesystem finish"
	}
	return e
}

// explainUnscheduled explains a pod that has no node. That is no failure if an autoscaler may add one.
func (t *Tracker) explainUnscheduled(o *outage) explanation {
	e := explanation{step: status.Starting, since: o.pod.CreationTimestamp.Time}
	detail := move.Join(": ", "the pod has no node yet", kube.ConditionOf(o.pod, v1.PodScheduled).Message)

	// No further node would help while the pod lacks a volume.
	for _, claim := range t.reader.ClaimsOf(o.pod) {
		if claim.Spec.VolumeName == "" && metav1.HasAnnotation(claim.ObjectMeta, volumehelpers.AnnStorageProvisioner) {
			e.failing = true
			e = e.because(move.Unscheduled, "the pod has no node yet, because the driver has created no volume for claim "+claim.Name)
			e.why.Remedy = fmt.Sprintf("read the driver's error in kubectl describe pvc -n %s %s, and check the storage system", claim.Namespace, claim.Name)
			return e
		}
	}

	if node, err := t.nodes.Get(o.node); err == nil && catalog.GroupOf(node).Name != "" {
		return e.because(move.AwaitingNode, detail)
	}

	e.failing = true
	return e.because(move.Unscheduled, detail)
}

// chooseMove prefers a move that reports what it waits for.
func chooseMove(moves []move.Progress) (best move.Progress, found bool) {
	for _, m := range moves {
		if m.Why.Reason == move.StepFencing && best.Step == status.Deleting {
			continue // the plan only knows that the fence has begun, and the move is past it
		}
		if m.Why.Reason != "" || m.Message != "" {
			return m, true
		}
		best = m
		found = true
	}
	return best, found
}
