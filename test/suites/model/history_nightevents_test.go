package model

import (
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has what can happen in a night. A new entry in one of its maps changes what each seed draws from that map.

// nightEvents last until a person repairs them, unless they say otherwise.
var nightEvents = map[string]func(*night){
	"a hang":                   func(n *night) { hangKubelet(n.victim) },
	"a partition":              func(n *night) { isolate(n.victim) },
	"a kubelet that exits":     func(n *night) { stopKubelet(n.victim) },
	"a pulled cord":            func(n *night) { n.unplug(n.victim) },
	"a shutdown":               func(n *night) { n.shutDown(n.victim) },
	"a graceful shutdown":      func(n *night) { n.shutDownGracefully(n.victim, n.shutdownReports) },
	"a crash and a quick boot": func(n *night) { n.reboot(n.victim) },
	"a lost path":              func(n *night) { n.victim.broken.Insert(nightPod) },
	"a node without storage":   func(n *night) { n.victim.losePaths(); n.victim.storageLost = true },
	"lost paths on two nodes":  func(n *night) { n.victim.losePaths(); n.other.losePaths() },
	"a restart of the NAS":     func(n *night) { n.restartNAS() },
	"two hangs":                func(n *night) { hangKubelet(n.victim); hangKubelet(n.other) },
	"a hang and a shutdown":    func(n *night) { hangKubelet(n.victim); n.shutDown(n.other) },
}

// nightShareUser is a Deployment that Kubernetes gives a second writer.
const nightShareUser = "notes"

// quietEvents are easy for a pager to miss, or to misjudge. In most of them, each Node is Ready most of the time.
var quietEvents = map[string]func(*night){
	"failing cgroups":             func(n *night) { n.startPodUnder(failCgroups) },
	"failing sandboxes":           func(n *night) { n.startPodUnder(failSandboxes) },
	"a stalled kubelet":           func(n *night) { n.startPodUnder(stallKubelet) },
	"a hung runtime":              func(n *night) { hangRuntime(n.victim) },
	"a dead array":                func(n *night) { n.setStorage(storageFails) },
	secondWriterEvent:             func(n *night) { stopKubelet(n.victim) },
	"a restart long after a move": (*night).restartLongAfterMove,
}

const secondWriterEvent = "a kubelet that exits under a Deployment on a share"

// startPodUnder gives the victim a new pod or restarts one, just as a fault begins.
func (n *night) startPodUnder(fault func(*machine)) {
	if n.startsNewPod {
		n.addReplicas("db-late", n.victim.name)
	} else {
		n.restartOnSameNode(n.quirkyWorkload)
	}
	fault(n.victim)
}

// restartLongAfterMove scales a workload to zero during its move, and up again after the time of any page. The ordinary
// restart that follows has nothing to do with the dead node.
func (n *night) restartLongAfterMove() {
	const scaleUpAfter = maintenancePagesAfter + 2*time.Minute
	const restartAfter = scaleUpAfter + 2*time.Minute

	isolate(n.victim)
	n.changeLater(n.changeAfter+time.Second/2, func(name string) { n.scaleWorkload(name, 0) })
	n.changeLater(scaleUpAfter+time.Second/2, func(name string) { n.scaleWorkload(name, 1) })
	n.changeLater(restartAfter+time.Second/2, n.terminatePodOf)
	n.lastsAtLeast = restartAfter + rescuedWithin
}

// nightObstacles take no pod down, but may keep one from moving.
var nightObstacles = map[string]func(*night){
	"a disruption budget": func(n *night) { n.addBudget(nightPod) },
	"a hung attacher":     func(n *night) { n.attacher.down = n.detachFence },
	"a failing detach":    func(n *night) { n.attacher.fails = n.detachFence },
	"a failing device":    func(n *night) { n.devices[n.victim.name] = n.failingDevice },
	"a pause":             func(n *night) { n.annotate(n.victim.name, volume.AnnotationPaused, "true") },
	"no other node":       func(n *night) { n.confineToZone(n.victim) },
	"a cordon":            func(n *night) { n.editNode(n.victim.name, cordon) },
}

// quirkLead is how long before the event a workload gets its quirk.
const quirkLead = 40 * time.Second

// nightQuirks are what a workload or its user does, whatever becomes of its node.
var nightQuirks = map[string]func(*night){
	"a pod that is never Ready": func(n *night) { n.giveOwnFault(n.quirkyWorkload, failsReadiness) },
	"a crash loop":              func(n *night) { n.giveOwnFault(n.quirkyWorkload, crashLoops) },
	"a pod that owns a pod":     func(n *night) { n.addOwnedWorkload("db-disk", nightPod) },
	"a scale to zero":           func(n *night) { n.duringMove(func(name string) { n.scaleWorkload(name, 0) }) },
	"a deletion":                func(n *night) { n.duringMove(n.deleteWorkload) },
	"a rollout":                 func(n *night) { n.duringMove(n.rollOut) },
	"a scale to zero and back": func(n *night) {
		n.duringMove(func(name string) {
			n.scaleWorkload(name, 0)
			n.changeLater(20*time.Second, func(name string) { n.scaleWorkload(name, 1) })
		})
	},
	"a new pod without its Secret": func(n *night) {
		n.addReplicas("db-typo", n.lastMachine().name)
		n.giveOwnFault("db-typo-0", lacksSecret)
	},
}

func (n *night) duringMove(change func(workload string)) {
	n.changeLater(quirkLead+n.changeAfter+time.Second/2, change)
}

// changeLater is the user of quirkyWorkload, who changes it after a while.
func (n *night) changeLater(after time.Duration, change func(workload string)) {
	n.later(after, func() {
		n.do(func() {
			n.changedAt = time.Now()
			change(n.quirkyWorkload)
		})
	})
}
