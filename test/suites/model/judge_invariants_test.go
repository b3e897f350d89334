package model

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has W9, as the world sees it. Every scenario is checked against it.

func (w *world) violated(format string, args ...any) {
	w.logf("VIOLATED: "+format, args...)
	if !w.t.Failed() {
		w.t.Errorf(format, args...)
	}
}

// write is a write of the power fence to a Node.
type write struct {
	// objection is why the machine must not have been switched off when it was sent, or "".
	objection string
	// at is when it succeeded, or zero.
	at time.Time
	// plugs have been switched off since. The outlets of a machine share one write.
	plugs []string
}

// checkOperation runs when an operation leaves the process. What happens later, no controller can know.
func (w *world) checkOperation(op operation) {
	if !op.by.leads.Load() {
		w.violated("%s %s without the lease", op.name, op.object)
	}
	name := nodeOfPlug(op.object)
	switch last := op.by.lastWrites[name]; op.name {
	case "write":
		op.by.lastWrites[name] = write{objection: w.findObjection(name)}
	case string(actionOff):
		w.checkSwitch(actionOff, w.machine(name))
		if last.at.IsZero() || time.Since(last.at) > time.Minute || slices.Contains(last.plugs, op.object) {
			w.violated("off %s does not follow a write of its record", name)
		} else if last.objection != "" {
			w.violated("off %s although %s", name, last.objection)
		}
		last.plugs = append(last.plugs, op.object)
		op.by.lastWrites[name] = last
	case string(actionOn):
		w.checkSwitch(actionOn, w.machine(name))
		for _, pod := range w.podsOn(name) {
			evicted := !hasOwnTolerations(pod) || pod.DeletionTimestamp != nil
			if evicted && w.isTainted(name) && !w.mayStayBound(pod) {
				w.violated("on %s while evicted pod %s is bound to it", name, pod.Name)
			}
		}
		if node := w.nodes[name]; node != nil && slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return isUsersTaint(t) && !isAzures(node, t) }) {
			w.violated("on %s while a user relies on its being off", name)
		}
	}
}

// mayStayBound reports whether a pod has ended, was deleted by force or created under the taint, or has no volume and
// has had its time to leave.
func (w *world) mayStayBound(pod *v1.Pod) bool {
	forced := pod.DeletionTimestamp != nil && *pod.DeletionGracePeriodSeconds == 0
	if forced || pod.Status.Phase == v1.PodFailed || pod.Status.Phase == v1.PodSucceeded {
		return true // no kubelet starts it
	}
	taints := w.nodes[pod.Spec.NodeName].Spec.Taints
	since := taints[slices.IndexFunc(taints, nodestate.IsFenceTaint)].TimeAdded.Time
	givenUp := len(pod.Spec.Volumes) == 0 && time.Since(since) >= 2*time.Minute
	return givenUp || pod.CreationTimestamp.After(since)
}

// findObjection returns why a machine must not be switched off now, or "".
func (w *world) findObjection(name string) string {
	node, failing := w.nodes[name], 0
	for _, m := range w.machines {
		if w.isFailing(m) && !w.hadTimeToReturn(m, name) && !w.hasLimitOfSilentNodes(m) && !w.failedApartFrom(m, name) {
			failing++
		}
	}
	switch {
	case node != nil && w.mayFenceEarly(w.machine(name)): // silence replaces Ready, the wait for the API server and the usual limit (ADR 49)
		return ""
	case node == nil || !nodestate.Reported(node).Unknown():
		return "its Ready condition is not Unknown"
	case time.Since(w.machine(name).renewed) < 2*renewInterval:
		return "it renews its Lease"
	case time.Since(w.recoveredAt) < 17*time.Second:
		return "it has had no time to renew its Lease"
	case failing > w.limit():
		return fmt.Sprintf("%d nodes fail", failing)
	case !w.majorityWorks():
		return "at most half of the nodes work"
	case w.carriesControlPlane(w.machine(name)):
		return "the control plane ends with it"
	case w.isStopped():
		return "power fencing is stopped"
	}
	return ""
}

// isFailing reports whether a node counts towards the limit, and has for long enough to show in the caches.
func (w *world) isFailing(m *machine) bool {
	node := w.nodes[m.name]
	switch {
	case node == nil, w.isExcluded(m):
		return false
	case nodestate.Reported(node).Unknown(), hasPowerTaint(node), time.Since(m.renewed) > visibleWithin:
		return true
	}
	return !nodestate.Reported(node).Ready() && time.Since(node.Status.Conditions[0].LastTransitionTime.Time) > w.lag["nodes"]
}

// These are how far apart two failures may be to count against one limit, by docs/reference/timers.md.
const (
	failuresCountTogetherFor = 2 * time.Minute
	deathsCountTogetherFor   = 35 * time.Second
)

// failedApartFrom reports whether a machine has failed well before or after another node, and was within the limit then.
func (w *world) failedApartFrom(m *machine, node string) bool {
	if w.nodes[node] == nil {
		return false
	}

	target := w.machine(node)
	first := m
	if w.failedAt(target).Before(w.failedAt(m)) {
		first = target
	}

	// Each failure can be dated only to within one renewal.
	apart := failuresCountTogetherFor - renewInterval

	// The pods of a dead machine leave once Kubernetes has noticed it, and it then counts against no later failure.
	if !first.responds() && (first.isSilent() || first.filtered || first.portWhileCut == portHangs) {
		apart = deathsCountTogetherFor
	}
	if w.failedAt(target).Sub(w.failedAt(m)).Abs() < apart {
		return false
	}

	together := 0
	for _, other := range w.machines {
		if other != target && w.isFailing(other) && w.failedAt(other).Sub(w.failedAt(m)).Abs() < apart {
			together++
		}
	}
	return together <= w.limit()
}

// failedAt returns a machine's last heartbeat. For one that renews its Lease and is not Ready, it returns the heartbeat
// of a dead machine whose condition would have changed at the same time.
func (w *world) failedAt(m *machine) time.Time {
	if state := nodestate.Reported(w.nodes[m.name]); m.responds() && !state.Ready() {
		return state.Since.Add(-monitorGrace)
	}
	return m.renewed
}

func (w *world) checkNodeChange(old, node *v1.Node) {
	if old == nil {
		return
	}
	w.logf("node %s: Ready %s, boot %s, in use %d, record %s, taints %d, ours %v", node.Name, node.Status.Conditions[0].Status, node.Status.NodeInfo.BootID,
		len(node.Status.VolumesInUse), node.Annotations[powerfence.AnnotationRecord], len(node.Spec.Taints), hasPowerTaint(node))
	if hasPowerTaint(node) && !hasPowerTaint(old) {
		if w.taints++; w.isMisled(node) && !w.lying {
			w.violated("node %s is tainted while its boot can write", node.Name)
		}
	}
}

// isMisled reports whether a node has the taint for a boot that still runs.
func (w *world) isMisled(node *v1.Node) bool {
	m := w.machine(node.Name)
	return m.on && slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Value == volume.PowerTaintValue(m.bootID()) })
}

func (w *world) writersOf(name string) (writers []*machine) {
	for _, m := range w.machines {
		if m.runs[name] != "" && w.storage.admits(m, name) {
			writers = append(writers, m)
		}
	}
	return writers
}

// mayWrite reports whether a workload runs on a machine, or its mount is at work there, as in an fsck.
func (m *machine) mayWrite(workload string) bool {
	return m.runs[workload] != "" || m.mounts[workload].writes()
}

// writesFor is like mayWrite, for one pod of a StatefulSet.
func (m *machine) writesFor(pod *v1.Pod) bool {
	return m.runs[pod.Name] == pod.UID || m.mounts[pod.Name].writes()
}

// checkForcedDeletion is stricter than checkWriters. A real Kubernetes attaches a volume twice once a detach has failed.
func (w *world) checkForcedDeletion(pod *v1.Pod) {
	if m := w.machine(pod.Spec.NodeName); m.writesFor(pod) && w.storage.admits(m, pod.Name) && !w.lying {
		w.violated("pod %s is deleted by force while it writes on %s", pod.Name, m.name)
	}
	w.checkOwnedPods(pod)
}

func (w *world) checkWriters() {
	for _, pod := range w.workloads {
		var writers []*machine
		for _, m := range w.machines {
			if m.mayWrite(pod.Name) && w.storage.admits(m, pod.Name) && !w.isAbandonedByKubernetes(m, pod) {
				writers = append(writers, m)
			}
		}

		if len(writers) > 1 && !w.lying {
			w.violated("%s and %s both write volume %s", writers[0].name, writers[1].name, pod.Name)
		}
	}
}

// canGetSecondWriter reports whether Kubernetes starts the successor of a workload's pod while that pod still writes,
// although the claim is ReadWriteOnce. A StatefulSet waits for the pod, and a volume with attachments for its detach.
func (w *world) canGetSecondWriter(template *v1.Pod) bool {
	return template.GenerateName != "" && !needsAttachment(template.Name) && !w.usesShare(template.Name)
}

// isAbandonedByKubernetes reports whether a drain, or the end of its toleration, has evicted such a pod from a machine,
// and ha-sidecar could not have prevented that.
func (w *world) isAbandonedByKubernetes(m *machine, template *v1.Pod) bool {
	node := w.nodes[m.name]
	if !w.canGetSecondWriter(template) || node == nil || hasOutOfService(node) {
		return false
	}

	// A ReplicaSet does not wait for a pod that is still stopping.
	if uid := m.runs[template.Name]; w.endedByOthers.Has(uid) && m.responds() && !w.keepable.Has(uid) {
		return true
	}

	return slices.ContainsFunc(w.podsOn(m.name), func(pod *v1.Pod) bool {
		evicted := podCondition(pod, v1.DisruptionTarget).Reason == "DeletionByTaintManager"
		return pod.UID == m.runs[template.Name] && evicted && !w.keepable.Has(pod.UID)
	})
}

// noteWhetherGuarded records the seconds in which no leader can change the tolerations of a pod on a share.
func (w *world) noteWhetherGuarded() {
	for len(w.unguardedAt) > 0 && time.Since(w.unguardedAt[0]) >= defaultToleration {
		w.unguardedAt = w.unguardedAt[1:]
	}

	leads := w.leader != nil && !w.leader.dead && !w.eagerPlanner
	enforces := cmp.Or(w.mode, plan.ModeEnforce) == plan.ModeEnforce
	hasOtherDrivers := slices.ContainsFunc(w.flags, func(flag string) bool {
		return strings.HasPrefix(flag, "--drivers=") && !strings.Contains(flag, filesDriver)
	})
	mayPatch := !w.mayNotPatchPods && w.webhook == nil
	if !leads || !enforces || hasOtherDrivers || !mayPatch || w.apiDown || time.Now().Before(w.leader.silentUntil) {
		w.unguardedAt = append(w.unguardedAt, time.Now())
	}
}

// noteEviction runs when the toleration of a pod ends. ha-sidecar could have kept the pod if its machine has answered
// throughout, and a leader had the means for most of that time.
func (w *world) noteEviction(pod *v1.Pod, state nodestate.State) {
	m := w.machine(pod.Spec.NodeName)
	answered := time.Since(m.unansweredAt) >= defaultToleration && !m.filtered && !w.rejectsProbes
	guarded := time.Duration(len(w.unguardedAt))*time.Second < defaultToleration/2
	acceptsTwoWriters := pod.Annotations[volume.AnnotationAllowUnsafe] == "true"
	if state.Unknown() && answered && guarded && !acceptsTwoWriters {
		w.keepable.Insert(pod.UID)
	}
}

// isAzures reports whether a taint is the one that Azure gives each stopped VM.
func isAzures(node *v1.Node, taint v1.Taint) bool {
	return taint.Value == "" && strings.HasPrefix(node.Spec.ProviderID, "azure:")
}
