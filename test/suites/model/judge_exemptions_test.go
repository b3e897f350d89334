package model

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has the exemptions of W14, which are the rows of docs/concepts/limits.md#what-it-can-cost-you.
//
// An exemption is only for a pod whose own node has failed. It needs a cause that comes from the history or from the
// user's settings, and it ends with that cause. None reads a mark that ha-sidecar has written, such as a hold. A cause
// that only a user can end lasts for userActsAfter.

// exemption names a reason for which a pod may be down for longer than with Kubernetes alone.
type exemption string

const (
	// newNodeFails is for a pod that has left a failed node, and has been unlucky with the next one.
	newNodeFails exemption = "newNodeFailsToo"
	// jobEndsWithAReboot is for a Job on a node that the user reboots, because another pod waits for the end of its hold.
	jobEndsWithAReboot exemption = "jobOrVolume/rebootedByTheUser"
)

// userActsAfter is how long a pod waits for something that only a user can do, before the history's user does it.
const userActsAfter = 3 * time.Minute

// directExemptions are the other ones.
var directExemptions = []struct {
	name    exemption
	applies func(c *causes, workload string) bool
}{
	{"storageAPIFails", (*causes).awaitsStorageAPI},
	{"finalizerKeepsThePod", (*causes).awaitsFinalizer},
	{"onlyTheFailedNodeFits", (*causes).fitsOnlyFailedNode},
	{"onlyAnUnmonitoredFencedNodeFits", (*causes).fitsOnlyUnmonitoredNode},
	{"deletedNodeHasReturned", (*causes).isOnRecreatedNode},
	{"operatorsNodeFails", (*causes).awaitsOperator},
	{"newNodeStartsNoPod", (*causes).isOnNodeThatStartsNoPod},
	{"newMountFailsOrIsSlow", (*causes).awaitsMount},
	{"podToleratesTheHold", (*causes).hasReturnedToFencedNode},
}

// causes knows what a history has done to its world so far.
type causes struct {
	*world
	// faulty has the nodes for which a failure of the history lasts, and deleted those whose Node the history has deleted.
	faulty, deleted sets.Set[string]
	// staysOff is powerOn: false.
	staysOff bool
	// struckAt has when each workload was last on a node that failed, until the workload has recovered.
	struckAt map[string]time.Time
	// firstStruckOn has the first node that failed under each workload.
	firstStruckOn map[string]string
	// detaches is true for the attachments that were deleted while their machine could still have used them, and false
	// for the other deleted ones. cutOff has the boots that have lost a volume in that way.
	detaches map[types.UID]bool
	cutOff   sets.Set[boot]
	// leftByTheirPods has the attachments whose pod had stopped, or was told to, before they were deleted.
	leftByTheirPods sets.Set[types.UID]
	// awaitsUserSince has when each node began to need a user, and rebootedByUser the boots that the user began.
	awaitsUserSince map[string]time.Time
	rebootedByUser  sets.Set[boot]
	forfeits        *forfeits
}

func newCauses(w *world) *causes {
	return &causes{
		world: w, faulty: sets.New[string](), deleted: sets.New[string](),
		struckAt: map[string]time.Time{}, firstStruckOn: map[string]string{},
		detaches: map[types.UID]bool{}, cutOff: sets.New[boot](), leftByTheirPods: sets.New[types.UID](),
		awaitsUserSince: map[string]time.Time{}, rebootedByUser: sets.New[boot](), forfeits: newForfeits(w),
	}
}

// runUser does what the manual asks of a user, once a node has needed that for userActsAfter. It must run each second.
func (c *causes) runUser() {
	for _, m := range c.machines {
		act := c.neededAction(m)
		switch since, waits := c.awaitsUserSince[m.name]; {
		case act == nil:
			delete(c.awaitsUserSince, m.name)
		case !waits:
			c.awaitsUserSince[m.name] = time.Now()
		case time.Since(since) >= userActsAfter:
			c.logf("a user attends to %s", m.name)
			act(m)
			delete(c.awaitsUserSince, m.name)
		}
	}
}

// neededAction returns what a user must do for a machine whose faults have ended, or nil.
func (c *causes) neededAction(m *machine) func(*machine) {
	isAwaited := func(template *v1.Pod) bool {
		return c.awaitedNode(template.Name) == m.name || c.pendingOn(template.Name) == m.name && hasOwnTolerations(template)
	}

	switch {
	case c.faulty.Has(m.name):
	case !m.on && c.staysOff:
		return c.powerOn
	case m.responds() && c.needsRebootAfterFence(m.name) && slices.ContainsFunc(c.workloads, isAwaited):
		return func(m *machine) {
			c.reboot(m)
			c.rebootedByUser.Insert(boot{m, m.boots})
		}
	}
	return nil
}

// isInUsersReboot lasts until the kubelet has had the time to report the pods of the new boot.
func (c *causes) isInUsersReboot(m *machine) bool {
	return c.rebootedByUser.Has(boot{m, m.boots}) && time.Since(m.bootedAt) < renewInterval
}

// noteDetaches updates detaches and cutOff. It must run each second, before the attacher.
func (c *causes) noteDetaches() {
	for name, attachment := range c.attachments {
		if _, known := c.detaches[attachment.UID]; known || attachment.DeletionTimestamp == nil {
			continue
		}

		m := c.machine(attachment.Spec.NodeName)
		c.detaches[attachment.UID] = !m.responds() || m.shutdown != nil || m.isStaged(name)
		if c.detaches[attachment.UID] {
			c.cutOff.Insert(boot{m, m.boots})
		}
		isKept := func(pod *v1.Pod) bool { return workloadOf(pod) == name && isAlive(pod) }
		if !slices.ContainsFunc(c.podsOn(m.name), isKept) {
			c.leftByTheirPods.Insert(attachment.UID)
		}
	}
}

// fails reports whether a node has a fault of the history that no reboot has cured, or is off and cannot be started.
func (c *causes) fails(node string) bool {
	if node == "" {
		return false
	}

	m := c.machine(node)
	cannotStart := c.staysOff || c.devices[node] != nil
	if !m.on && cannotStart {
		return true
	}

	ails := !m.responds() || m.flaps || m.shutdown != nil || len(m.broken) > 0
	return ails && (c.faulty.Has(node) || c.isInUsersReboot(m))
}

// failsFor reports whether a node fails, or has lost the StorageClass of a workload.
func (c *causes) failsFor(workload, node string) bool {
	return c.fails(node) || node != "" && c.hasLostClassOf(c.machine(node), workload)
}

// failingNodeOf returns the failing node that has a workload's pod or its attachment, or "".
func (c *causes) failingNodeOf(workload string) string {
	if pod := c.podOf(workload); pod != nil && c.failsFor(workload, pod.Spec.NodeName) {
		return pod.Spec.NodeName
	}
	if attachment := c.attachments[workload]; attachment != nil && c.failsFor(workload, attachment.Spec.NodeName) {
		return attachment.Spec.NodeName
	}
	return ""
}

// noteStrikes updates struckAt. It must run each second.
func (c *causes) noteStrikes() {
	for _, template := range c.allWorkloads() {
		name := template.Name
		if node := c.failingNodeOf(name); node != "" {
			c.struckAt[name] = time.Now()
			c.firstStruckOn[name] = cmp.Or(c.firstStruckOn[name], node)
			continue
		}

		// A fence that has begun may still land after the node is back.
		attachment := c.attachments[name]
		isBeingDetached := attachment != nil && attachment.DeletionTimestamp != nil
		if c.wasStruck(name) && c.hasOutlastedFailure(name) && !isBeingDetached && time.Since(c.struckAt[name]) > fenceEndsWithin {
			delete(c.struckAt, name)
		}
	}
}

// hasOutlastedFailure reports whether a workload runs, or its pod only waits to mount again after a reboot. The last
// writes of a pod whose successor has not started do not count.
func (c *causes) hasOutlastedFailure(workload string) bool {
	remounts := c.isMounting(workload) && c.podOf(workload).Status.Phase == v1.PodRunning
	return remounts || c.runsWell(workload) && c.pendingOn(workload) == ""
}

func (c *causes) wasStruck(workload string) bool { return !c.struckAt[workload].IsZero() }

// exemptionOf returns the first exemption that applies to a workload now, or "".
func (c *causes) exemptionOf(workload string) exemption {
	if e := c.directExemptionOf(workload); e != "" {
		return e
	}
	if c.hasMovedToFailingNode(workload) {
		return newNodeFails
	}
	return ""
}

// hasMovedToFailingNode reports whether a workload has left a failed node, and the history now keeps it down on another.
func (c *causes) hasMovedToFailingNode(workload string) bool {
	node := c.failingNodeOf(workload)
	if pod := c.podOf(workload); node == "" && pod != nil && pod.Spec.NodeName != "" {
		cannotRestart := c.machine(pod.Spec.NodeName).mute || c.isMounting(workload)
		if cannotRestart && pod.Status.Phase == v1.PodRunning {
			node = pod.Spec.NodeName
		}
	}

	first := c.firstStruckOn[workload]
	return first != "" && node != "" && node != first
}

func (c *causes) directExemptionOf(workload string) exemption {
	if !c.wasStruck(workload) {
		return ""
	}

	for _, e := range directExemptions {
		if e.applies(c, workload) {
			return e.name
		}
	}
	return ""
}

// awaitsStorageAPI lasts until the vendor's attacher repeats its last failed call.
func (c *causes) awaitsStorageAPI(workload string) bool {
	if !c.detachFence || !needsAttachment(workload) {
		return false
	}

	// The only node that fits the pod stays held until all its fences have ended.
	for _, other := range c.attachments {
		if other.Spec.NodeName == c.awaitedNode(workload) && c.detaches[other.UID] && c.attacherFailsFor(other) {
			return true
		}
	}

	scratch := c.scratchVolumeOf(c.podOf(workload))
	if c.pendingOn(workload) != "" && scratch != "" && c.attacher.publishFails {
		return true
	}

	attachment := c.attachments[workload]
	if !c.attacherFailsFor(attachment) {
		return false
	}
	if attachment == nil || !attachment.Status.Attached {
		return true
	}

	// While a fence fails, its pod must go on running, unless its machine has stopped or the storage has cut it off.
	m := c.machine(attachment.Spec.NodeName)
	if !c.storage.admits(m, workload) {
		return true
	}

	evicted := attachment.DeletionTimestamp != nil && !c.detaches[attachment.UID]
	return evicted || c.leftByTheirPods.Has(attachment.UID) || !m.on || m.boots > 0
}

func (c *causes) attacherFailsFor(attachment *storagev1.VolumeAttachment) bool {
	backsOff := attachment != nil && time.Now().Before(c.attacher.backoffs[attachment.UID].until)
	return c.attacher.fails || backsOff
}

func (c *causes) awaitsFinalizer(workload string) bool {
	pod := c.pods[workload]
	return pod != nil && pod.DeletionTimestamp != nil && slices.Contains(pod.Finalizers, usersFinalizer)
}

// awaitedNode returns the only node that fits a Pending pod, or "".
func (c *causes) awaitedNode(workload string) string {
	pod := c.podOf(workload)
	if pod == nil || pod.Status.Phase != v1.PodPending || len(pod.Spec.NodeSelector) == 0 {
		return ""
	}

	first := c.templateOf(workload).Spec.NodeName
	if pod.Spec.NodeName != "" && pod.Spec.NodeName != first {
		return ""
	}
	return first
}

func (c *causes) fitsOnlyFailedNode(workload string) bool { return c.fails(c.awaitedNode(workload)) }

func (c *causes) fitsOnlyUnmonitoredNode(workload string) bool {
	return c.needsRebootAfterFence(c.awaitedNode(workload))
}

// needsRebootAfterFence reports whether nothing can show that a node's old mounts are gone: the storage has cut the
// node off during this boot, and the user runs no node monitor.
func (c *causes) needsRebootAfterFence(node string) bool {
	if c.nodeMonitor || c.nodes[node] == nil {
		return false
	}

	m := c.machine(node)
	return m.on && c.cutOff.Has(boot{m, m.boots})
}

// pendingOn returns the node on which a workload's pod waits to start, or "".
func (c *causes) pendingOn(workload string) string {
	if pod := c.podOf(workload); pod != nil && pod.Status.Phase == v1.PodPending {
		return pod.Spec.NodeName
	}
	return ""
}

// isOnRecreatedNode reports whether a pod gets no attachment on a node that had lost a volume to the storage before
// the history deleted it. That lasts for releaseTimeout after the Node has registered again.
func (c *causes) isOnRecreatedNode(workload string) bool {
	node := c.pendingOn(workload)
	if !c.deleted.Has(node) || c.nodes[node] == nil || c.attachments[workload] != nil {
		return false
	}

	wasCutOff := slices.ContainsFunc(c.cutOff.UnsortedList(), func(b boot) bool { return b.machine.name == node })
	return wasCutOff && time.Since(c.nodes[node].CreationTimestamp.Time) < releaseTimeout
}

// awaitsOperator lasts for as long as the kubelet of the operator's node is given to reconnect.
func (c *causes) awaitsOperator(workload string) bool {
	operator := c.podOfDeployment(c.operator)
	if operator == nil || c.podOf(workload) != nil || c.hasController(c.templateOf(workload)) {
		return false
	}

	m := c.machine(operator.Spec.NodeName)
	return m.cut && m.portWhileCut != portHangs && time.Since(m.renewed) < monitorGrace+time.Minute
}

func (c *causes) isOnNodeThatStartsNoPod(workload string) bool {
	node := c.pendingOn(workload)
	return node != "" && c.machine(node).mute
}

// awaitsMount lasts until an attempt of the kubelet succeeds. Only the history makes a mount fail or take time.
func (c *causes) awaitsMount(workload string) bool {
	return c.pendingOn(workload) != "" && c.isMounting(workload)
}

// isMounting reports whether a kubelet is trying to mount the volume of a workload's pod.
func (w *world) isMounting(workload string) bool {
	pod := w.podOf(workload)
	if pod == nil || pod.Spec.NodeName == "" {
		return false
	}

	mt := w.machine(pod.Spec.NodeName).mounts[workload]
	return mt != nil && mt.wanted
}

func (c *causes) hasReturnedToFencedNode(workload string) bool {
	node := c.pendingOn(workload)
	if node == "" || !hold.IsTolerated(c.podOf(workload), volume.ClusterName) {
		return false
	}
	return c.fails(node) || c.needsRebootAfterFence(node)
}
