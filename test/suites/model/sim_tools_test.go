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

// toolRun has what is drawn for a tool's work on one node. Each tool uses a part of it.
type toolRun struct {
	bootTime time.Duration
	// reports is how much of a graceful shutdown reaches the API server.
	reports lastReport
	// install is the time to write a new system, and stop that to stop the services or to ask the cloud.
	install, stop time.Duration
	uncordonAfter time.Duration
	// joinTime is how long a new node is not Ready, and nodeStays how long a Node outlasts its machine.
	joinTime, nodeStays time.Duration
	// These are true if an autoscaler adds another node, and if it cordons the old one.
	replaces, cordons bool
}

func drawToolRun(e eventDraw) toolRun {
	return toolRun{
		bootTime:      oneOf(e.history, e.seconds(15, 45), e.duration(45, 90, 240), e.duration(90, 240, 480)),
		reports:       oneOf(e.history, reportsShutdown, reportsPods, reportsUnmounts),
		install:       e.duration(2, 60, 150),
		stop:          e.seconds(1, 15),
		uncordonAfter: e.seconds(1, 60),
		joinTime:      e.duration(5, 30, 150),
		nodeStays:     e.duration(20, 120, 420),
		replaces:      e.oneIn(3),
		cordons:       e.oneIn(2),
	}
}

// drawRoll lets a tool work on one node, or on two in turn. Sometimes the kubelet of another node has a hiccup meanwhile.
func drawRoll(tool func(*day, *machine, toolRun)) func(eventDraw) ordinaryEvent {
	return func(e eventDraw) ordinaryEvent {
		order := e.order()
		runs := []toolRun{drawToolRun(e)}
		if e.oneIn(3) {
			runs = []toolRun{drawToolRun(eventDraw{history: e.history}), runs[0]}
		}

		hasHiccup := e.oneIn(4)
		hiccup := oneOf(e.history, loseAPIServer, stopKubelet)
		hiccupAfter := e.seconds(0, 20)
		hiccupLasts := e.seconds(20, 55)

		return func(d *day) {
			machines := d.inOrder(order)
			if hasHiccup {
				d.hiccup(machines[len(runs)], hiccup, hiccupAfter, hiccupLasts)
			}

			for i, r := range runs {
				d.do(func() { machines[i].bootTime = r.bootTime })
				d.each(d.forfeitPodsOf, machines[i].name)
				tool(d, machines[i], r)
			}
		}
	}
}

// evictAll evicts the pods of a node, and sets no cordon.
func (w *world) evictAll(m *machine) {
	w.await("the pods have left "+m.name, stepTimeout, func() bool {
		for _, pod := range w.podsToDrain(m) {
			if pod.DeletionTimestamp == nil {
				w.endByOthers(pod, terminate)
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

// awaitReadyNode allows for a second boot, since the power fence may end the first one after its boot time.
func (w *world) awaitReadyNode(m *machine) {
	w.await(m.name+" is Ready", announcedBootCostsAfter+stepTimeout, func() bool { return w.reportsReady(m) })
}

// haltGracefully returns once the kubelet has shut down, and end has run.
func (d *day) haltGracefully(m *machine, r toolRun, end func(*machine)) {
	d.do(func() { d.announceShutdown(m, r.reports, end) })
	d.run(machineStopsAfter + time.Second)
}

// halt is a shutdown by systemd, which only some kubelets announce.
func (d *day) halt(m *machine, r toolRun, end func(*machine)) {
	if d.gracefulShutdown {
		d.haltGracefully(m, r, end)
	} else {
		d.each(end, m.name)
	}
}

// rebootByKured does not wait for the volumes to be detached. It uncordons within a minute of the node's return.
func (d *day) rebootByKured(m *machine, r toolRun) {
	d.cordonAndEvict(m)
	d.halt(m, r, d.reboot)
	d.awaitReadyNode(m)
	d.run(r.uncordonAfter)
	d.each(d.uncordon, m.name)
}

// updateOpenShift writes the new system between the drain and the reboot.
func (d *day) updateOpenShift(m *machine, r toolRun) {
	d.cordonAndEvict(m)
	d.run(r.install)
	d.halt(m, r, d.reboot)
	d.awaitReadyNode(m)
	d.each(d.uncordon, m.name)
}

// stopTalos shuts the kubelet down, and reboots the machine after a time in which its port refuses connections.
func (d *day) stopTalos(m *machine, r toolRun, takes time.Duration) {
	d.haltGracefully(m, r, func(m *machine) { m.shutdown = nil; stopKubelet(m) })
	d.run(takes)
	d.each(d.reboot, m.name)
}

// upgradeTalos installs while the kubelet is stopped. The machine may withdraw its cordon before its Node is Ready.
func (d *day) upgradeTalos(m *machine, r toolRun) {
	d.cordonAndEvict(m)
	d.stopTalos(m, r, r.install)
	d.await(m.name+" has booted", stepTimeout, m.isBooted)
	d.each(d.uncordon, m.name)
	d.awaitReadyNode(m)
}

// rebootTalos neither cordons nor drains.
func (d *day) rebootTalos(m *machine, r toolRun) {
	d.do(func() { d.allowAnnouncedReboot(m, machineStopsAfter+r.stop+r.bootTime) })
	d.stopTalos(m, r, r.stop)
	d.awaitReadyNode(m)
}

// addReplacement adds a node with the labels of another, which is not Ready at first.
func (d *day) addReplacement(old *machine, r toolRun) {
	var m *machine
	d.do(func() {
		m = d.addMachine(time.Now())
		m.notReady = true
		d.setReady(m.name, v1.ConditionFalse)
		d.setLabels(m, old.labels)
	})
	d.run(r.joinTime)
	d.do(func() { m.notReady = false })
	d.awaitReadyNode(m)
}

// keepThreeNodes adds a replacement if the cluster would otherwise become smaller than that, and else sometimes.
func (d *day) keepThreeNodes(leaving *machine, r toolRun) {
	var nodes int
	d.do(func() { nodes = len(d.nodes) })

	if r.replaces || nodes <= 3 {
		d.addReplacement(leaving, r)
	}
}

// terminateInstance switches a machine off for good. Its Node stays for a while.
func (d *day) terminateInstance(m *machine, r toolRun) {
	d.halt(m, r, d.shutDown)
	d.run(r.nodeStays)
	d.each(d.removeNode, m.name)
}

// replaceByClusterAPI deletes the Node last, so the Node of the dead machine has no deletion timestamp.
func (d *day) replaceByClusterAPI(m *machine, r toolRun) {
	d.addReplacement(m, r)
	d.cordonAndEvict(m)
	d.awaitNoAttachments(m)
	d.terminateInstance(m, r)
}

// consolidate sets no cordon. It deletes the Node before the drain, and its finalizer keeps the Node to the end.
func (d *day) consolidate(m *machine, r toolRun) {
	d.do(func() { d.taintNode(m, disruptedByKarpenter) })
	d.keepThreeNodes(m, r)
	d.each(d.deleteNodeWithFinalizer, m.name)
	d.evictAll(m)
	d.awaitNoAttachments(m)
	d.terminateInstance(m, r)
}

func (w *world) deleteNodeWithFinalizer(m *machine) {
	w.editNode(m.name, func(node *v1.Node) { node.Finalizers = append(node.Finalizers, "karpenter.sh/termination") })
	w.deleteNode(m)
}

// scaleDown is cluster-autoscaler, which cordons only in some versions. It does not wait for the volumes.
func (d *day) scaleDown(m *machine, r toolRun) {
	d.keepThreeNodes(m, r)
	d.do(func() {
		d.taintNode(m, chosenForScaleDown)
		if r.cordons {
			d.editNode(m.name, cordon)
		}
	})
	d.evictAll(m)
	d.run(r.stop)
	d.terminateInstance(m, r)
}
