package model

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has the facts of a world that choose the time of a page: the obstacles to a move, and announced maintenance.

const (
	// failsAfter is how long a step must have returned errors to count as failing, and hangsAfter how long it must
	// have gone without an answer.
	failsAfter = 30 * time.Second
	hangsAfter = time.Minute
	// stallFailsAfter is how long I/O must hang before its node counts as failing.
	stallFailsAfter = 2 * time.Minute
)

// obstacle is a fact because of which ha-sidecar cannot be going to move a pod.
type obstacle struct {
	name string
	// showsAfter is how long the fact must have lasted before a controller can know it.
	showsAfter time.Duration
}

// obstaclesOf returns the obstacles of a workload that is down.
func (w *world) obstaclesOf(template *v1.Pod) (found []obstacle) {
	// The model withholds this successor. A real one would get a new volume, and wait for nothing of the old one.
	if !w.hasOldEphemeralVolume(template) {
		found = slices.Concat(w.obstaclesOfDetach(template), w.obstaclesOfStorage(template.Name))
	}

	pod := w.podOf(template.Name)
	for _, m := range w.deadMachinesOf(template.Name) {
		// A successor on a share needs nothing from the machine that has the remains of its predecessor.
		hasLeft := !needsAttachment(template.Name) && pod != nil && pod.Spec.NodeName != m.name
		if !hasLeft {
			found = append(found, w.obstaclesOfDeadNode(template, m)...)
		}
	}

	if pod == nil || pod.Spec.NodeName == "" || pod.DeletionTimestamp != nil {
		return found
	}

	m := w.machine(pod.Spec.NodeName)
	if !m.responds() || !m.broken.Has(template.Name) {
		return found
	}

	if w.deniedEvictions.Has(pod.UID) && !slices.Contains(w.flags, "--override-pdb") {
		found = append(found, obstacle{"disruptionBudget", failsAfter})
	}
	if w.hasPause(m) {
		found = append(found, obstacle{"pause", 0})
	}
	return found
}

func (w *world) obstaclesOfDetach(template *v1.Pod) []obstacle {
	switch attachment := w.attachments[template.Name]; {
	case !w.detachFence, attachment == nil, attachment.DeletionTimestamp == nil:
	case w.attacher.down:
		return []obstacle{{"hungAttacher", hangsAfter}}
	case w.attacher.fails && attachment.Status.DetachError != nil:
		return []obstacle{{"failingDetach", failsAfter}}
	}
	return nil
}

// obstaclesOfStorage finds an outage of the whole storage, once it has broken the mounts of a workload's driver on
// several nodes. On one node alone, it cannot be told from a lost path.
func (w *world) obstaclesOfStorage(workload string) []obstacle {
	struck := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool {
		// A StorageClass that only some nodes have lost is no such outage, since its pods can move.
		showsOutage := func(other string) bool {
			return needsAttachment(other) == needsAttachment(workload) && !w.hasLostClassOf(m, other)
		}
		return !m.responds() || !slices.ContainsFunc(m.awaitsStorage.UnsortedList(), showsOutage)
	})

	switch {
	case len(struck) < 2:
		return nil
	case struck[0].ioHangs:
		return []obstacle{{"stalledStorage", stallFailsAfter}}
	}
	return []obstacle{{"deadStorage", 0}}
}

func (w *world) obstaclesOfDeadNode(template *v1.Pod, m *machine) (found []obstacle) {
	if w.fitsOnly(template, m) {
		found = append(found, obstacle{"noOtherNode", monitorGrace})
	}

	// The remaining obstacles keep a fence from beginning or from succeeding.
	attachment := w.attachments[template.Name]
	isBeingDetached := attachment != nil && attachment.DeletionTimestamp != nil
	if node := w.nodes[m.name]; node == nil || hasOutOfService(node) || isBeingDetached {
		return found
	}

	switch off := w.unconfirmedOffs[m.name]; {
	case w.hasStorageFence(template.Name):
	case w.noPower && !m.isSilent() && m.portWhileCut != portHangs:
		// Its kubelet may yet reconnect. The end of that wait shows at once, and needs no further allowance.
		found = append(found, obstacle{"noFence", monitorGrace + reconnectTimeout + renewInterval - visibleWithin})
	case w.noPower:
		found = append(found, obstacle{"noFence", monitorGrace})
	case off == offHasFailed:
		found = append(found, obstacle{"failingDevice", failsAfter})
	case off == offIsUnderWay:
		found = append(found, obstacle{"hungDevice", hangsAfter})
	}

	if w.hasPause(m) {
		found = append(found, obstacle{"pause", monitorGrace})
	}
	if w.usesUpTheLimit(m) && w.countHungNodes() > w.limit() {
		found = append(found, obstacle{"tooManyNodes", monitorGrace})
	}
	return found
}

func (w *world) hasStorageFence(workload string) bool {
	bySidecar := w.storageFence == classfence.Detach || w.storageFence == classfence.Network
	hasFence := bySidecar || w.detachFence
	return hasFence && needsAttachment(workload)
}

// fitsOnly reports whether a workload is confined to the zone of one machine, to which no autoscaler adds another.
func (w *world) fitsOnly(template *v1.Pod, m *machine) bool {
	zone := template.Spec.NodeSelector[v1.LabelTopologyZone]
	return zone == "zone-of-"+m.name && m.labels[autoscaledLabel] == ""
}

// usesUpTheLimit reports whether a node counts as failing under any settings: its machine is on, answers on the network
// and has pods, and its kubelet hangs.
func (w *world) usesUpTheLimit(m *machine) bool {
	hangs := m.cut && m.portWhileCut == portHangs && !m.flaps
	return hangs && !m.isSilent() && len(m.runs) > 0 && len(m.fenced) == 0
}

func (w *world) countHungNodes() (n int) {
	for _, m := range w.machines {
		if w.usesUpTheLimit(m) {
			n++
		}
	}
	return n
}

func (w *world) hasPause(m *machine) bool {
	node := w.nodes[m.name]
	return node != nil && node.Annotations[volume.AnnotationPaused] != ""
}

// deadMachinesOf returns the machines that have a pod or the attachment of a workload, and are down or shutting down.
func (w *world) deadMachinesOf(workload string) (dead []*machine) {
	for _, m := range w.machines {
		isDown := !m.responds() || m.shutdown != nil
		if isDown && w.hasPodOrAttachmentOn(m, workload) {
			dead = append(dead, m)
		}
	}
	return dead
}

func (w *world) hasPodOrAttachmentOn(m *machine, workload string) bool {
	if attachment := w.attachments[workload]; attachment != nil && attachment.Spec.NodeName == m.name {
		return true
	}
	return slices.ContainsFunc(w.podsOn(m.name), func(pod *v1.Pod) bool { return workloadOf(pod) == workload })
}

// hidesFailure reports whether a workload is down on a node where nothing can report that, because the kubelet only
// renews its Lease. Either the machine has rebooted unseen, or a mount is broken and no node monitor runs.
func (w *world) hidesFailure(workload string) bool {
	if pod := w.podOf(workload); pod != nil && saysReady(pod) && w.hidesReboot(pod.Spec.NodeName) {
		return true
	}

	// A second writer whose machine answers no packet looks like one that is off. A page was due before it began.
	if writers := w.writersOf(workload); len(writers) > 1 && slices.ContainsFunc(writers, (*machine).isSilent) {
		return true
	}

	return !w.nodeMonitor && slices.ContainsFunc(w.writersOf(workload), func(m *machine) bool {
		return m.responds() && m.mute && m.broken.Has(workload)
	})
}

// hidesReboot reports whether a Node is Ready and has a fresh Lease, while it still shows its machine's previous boot.
func (w *world) hidesReboot(name string) bool {
	node := w.nodes[name]
	if node == nil {
		return false
	}

	m := w.machine(name)
	isUnchanged := nodestate.Reported(node).Ready() && node.Status.NodeInfo.BootID != m.bootID()
	return isUnchanged && m.responds() && m.mute
}

// hidesHang reports whether the container runtime of a workload's node hangs, and its kubelet has not reported that yet.
// Until then, the objects only show a program that is not Ready.
func (w *world) hidesHang(workload string) bool {
	return slices.ContainsFunc(w.writersOf(workload), func(m *machine) bool {
		return m.runtimeHangs() && time.Since(m.runtimeHungAt) < relistThreshold
	})
}

// offState is how far the attempts to switch a machine off have come.
type offState int

const (
	offIsUnderWay offState = iota + 1
	offHasFailed
)

// announcement is how a machine was announced to go down.
type announcement struct {
	// marked is true if its Node was cordoned or paused while the kubelet still responded, and has been ever since.
	marked bool
	// shutdown is true if the kubelet has reported a graceful shutdown.
	shutdown bool
}

type announcements map[*machine]announcement

// update must run each second. A cordon or a pause that comes after the failure announces nothing.
func (all announcements) update(w *world) {
	for _, m := range w.machines {
		node := w.nodes[m.name]
		if node == nil {
			continue
		}

		a := all[m]
		marked := node.Spec.Unschedulable || w.hasPause(m)
		if m.responds() {
			a = announcement{marked: marked, shutdown: m.shutdown != nil}
		}
		a.marked = a.marked && marked
		all[m] = a
	}
}

// covers reports whether a machine that is down was announced to go down.
func (all announcements) covers(m *machine) bool { return all[m].marked || all[m].shutdown }
