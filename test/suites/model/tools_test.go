package model

import (
	"time"

	v1 "k8s.io/api/core/v1"
)

// This file has the tools that reboot and replace nodes on an ordinary day. Each takes its steps in the order of the
// real tool. How long a step takes is an estimate.

// stepTimeout is how long a step of a tool may take.
const stepTimeout = 10 * time.Minute

var (
	disruptedByKarpenter = v1.Taint{Key: "karpenter.sh/disrupted", Effect: v1.TaintEffectNoSchedule}
	chosenForScaleDown   = v1.Taint{Key: "ToBeDeletedByClusterAutoscaler", Value: "946684800", Effect: v1.TaintEffectNoSchedule}
)

// roll lets a tool work on one node, or on two in turn. Sometimes the kubelet of another node has a hiccup meanwhile.
func (d *day) roll(tool func(*machine)) {
	if d.oneIn(4) {
		d.busy = d.shuffled()[0]
		d.hiccup(d.busy, oneOf(d.history, loseAPIServer, stopKubelet), d.seconds(0, 20), d.seconds(20, 55))
	}
	for _, m := range d.shuffled()[:oneOf(d.history, 1, 1, 2)] {
		d.do(func() { m.bootTime = oneOf(d.history, d.seconds(15, 45), d.seconds(45, 90), d.seconds(90, 240)) })
		tool(m)
	}
}

// evictAll evicts the pods of a node, and sets no cordon.
func (w *world) evictAll(m *machine) {
	w.await("the pods have left "+m.name, stepTimeout, func() bool {
		for _, pod := range w.podsToDrain(m) {
			if pod.DeletionTimestamp == nil {
				w.editPod(pod.Name, terminate)
			}
		}
		return len(w.podsToDrain(m)) == 0
	})
}

func (w *world) cordonAndEvict(m *machine) {
	w.each(w.drain, m.name)
	w.evictAll(m)
}

func (w *world) awaitNoAttachments(m *machine) {
	w.await("no volume is attached to "+m.name, stepTimeout, func() bool {
		for _, attachment := range w.attachments {
			if attachment.Spec.NodeName == m.name {
				return false
			}
		}
		return true
	})
}

func (w *world) awaitReadyNode(m *machine) {
	w.await(m.name+" is Ready", stepTimeout, func() bool { return w.reportsReady(m) })
}

// haltGracefully returns once the kubelet has shut down, and end has run.
func (d *day) haltGracefully(m *machine, end func(*machine)) {
	d.do(func() { d.announceShutdown(m, oneOf(d.history, reportsShutdown, reportsPods, reportsUnmounts), end) })
	d.run(machineStopsAfter + time.Second)
}

// halt is a shutdown by systemd, which only some kubelets announce.
func (d *day) halt(m *machine, end func(*machine)) {
	if d.gracefulShutdown {
		d.haltGracefully(m, end)
	} else {
		d.each(end, m.name)
	}
}

// rebootByKured does not wait for the volumes to be detached. It uncordons within a minute of the node's return.
func (d *day) rebootByKured(m *machine) {
	d.cordonAndEvict(m)
	d.halt(m, d.reboot)
	d.awaitReadyNode(m)
	d.run(d.seconds(1, 60))
	d.each(d.uncordon, m.name)
}

// updateOpenShift writes the new system between the drain and the reboot.
func (d *day) updateOpenShift(m *machine) {
	d.cordonAndEvict(m)
	d.run(d.seconds(2, 40))
	d.halt(m, d.reboot)
	d.awaitReadyNode(m)
	d.each(d.uncordon, m.name)
}

// stopTalos shuts the kubelet down, and reboots the machine after a time in which its port refuses connections.
func (d *day) stopTalos(m *machine, takes time.Duration) {
	d.haltGracefully(m, func(m *machine) { m.shutdown = nil; stopKubelet(m) })
	d.run(takes)
	d.each(d.reboot, m.name)
}

// upgradeTalos installs while the kubelet is stopped. The machine may withdraw its cordon before its Node is Ready.
func (d *day) upgradeTalos(m *machine) {
	d.cordonAndEvict(m)
	d.stopTalos(m, d.seconds(10, 60))
	d.await(m.name+" has booted", stepTimeout, m.isBooted)
	d.each(d.uncordon, m.name)
	d.awaitReadyNode(m)
}

// rebootTalos neither cordons nor drains.
func (d *day) rebootTalos(m *machine) {
	d.stopTalos(m, d.seconds(1, 10))
	d.awaitReadyNode(m)
}

// addReplacement adds a node with the labels of another, which is not Ready at first.
func (d *day) addReplacement(old *machine) {
	var m *machine
	d.do(func() {
		m = d.addMachine(time.Now())
		m.notReady = true
		d.setReady(m.name, v1.ConditionFalse)
		d.setLabels(m, old.labels)
	})
	d.run(d.seconds(5, 30))
	d.do(func() { m.notReady = false })
	d.awaitReadyNode(m)
}

// keepThreeNodes adds a replacement if the cluster would otherwise become smaller than that, and else sometimes.
func (d *day) keepThreeNodes(leaving *machine) {
	if d.oneIn(3) || len(d.shuffled()) <= 3 {
		d.addReplacement(leaving)
	}
}

// terminateInstance switches a machine off for good. Its Node stays for a while.
func (d *day) terminateInstance(m *machine) {
	d.halt(m, d.shutDown)
	d.run(d.seconds(20, 120))
	d.each(d.removeNode, m.name)
}

// replaceByClusterAPI deletes the Node last, so the Node of the dead machine has no deletion timestamp.
func (d *day) replaceByClusterAPI(m *machine) {
	d.addReplacement(m)
	d.cordonAndEvict(m)
	d.awaitNoAttachments(m)
	d.terminateInstance(m)
}

// consolidate sets no cordon. It deletes the Node before the drain, and its finalizer keeps the Node to the end.
func (d *day) consolidate(m *machine) {
	d.do(func() { d.taintNode(m, disruptedByKarpenter) })
	d.keepThreeNodes(m)
	d.each(d.deleteNodeWithFinalizer, m.name)
	d.evictAll(m)
	d.awaitNoAttachments(m)
	d.terminateInstance(m)
}

func (w *world) deleteNodeWithFinalizer(m *machine) {
	w.editNode(m.name, func(node *v1.Node) { node.Finalizers = append(node.Finalizers, "karpenter.sh/termination") })
	w.deleteNode(m)
}

// scaleDown is cluster-autoscaler, which cordons only in some versions. It does not wait for the volumes.
func (d *day) scaleDown(m *machine) {
	d.keepThreeNodes(m)
	d.do(func() {
		if d.taintNode(m, chosenForScaleDown); d.oneIn(2) {
			d.editNode(m.name, cordon)
		}
	})
	d.evictAll(m)
	d.run(d.seconds(5, 15))
	d.terminateInstance(m)
}
