package powerfence

import "github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"

// step is what happens next to a node.
type step string

const (
	stepWait      step = "wait"
	stepOff       step = "off"       // switch the machine off, and taint the node
	stepDelay     step = "delay"     // report that the machine is switched off later
	stepPostpone  step = "postpone"  // report that the taint is set again once Ready is Unknown
	stepRead      step = "read"      // taint the node if its machine is off already
	stepVerify    step = "verify"    // read the power again of a machine that has read off, and taint the node
	stepStayOff   step = "stay off"  // report why the machine is not switched on
	stepOn        step = "on"        // switch it on
	stepDelete    step = "delete"    // delete the pods that Kubernetes has left
	stepFinish    step = "finish"    // delete by force the pods that the taint has made terminate
	stepRestart   step = "restart"   // switch it on again if it reads off
	stepUntaint   step = "untaint"   // remove the taint, but keep the record, since an "off" may still take effect
	stepAbandon   step = "abandon"   // end the fence of a node that runs
	stepEnd       step = "end"       // remove the record and the taint
	stepDestroyed step = "destroyed" // record that there is no machine to switch on
	stepStop      step = "stop"      // stop all power fencing, because the node runs although its machine read off
)

// view is what is known of a node and its machine. It is the input of decide.
type view struct {
	// phase is that of the node's record, or "" if it has none.
	phase nodestate.PowerPhase
	// wanted is true if the node does not respond, and a pod is freed once its machine is off.
	wanted bool
	// inMaintenance is true if a person may be rebooting or repairing the machine.
	inMaintenance bool
	// readsOff is true if a proven device has read the machine as off.
	readsOff bool
	// taintRemoved is true if another controller has removed our taint, as some do while a Node is still Ready.
	taintRemoved bool
	// early is true while the delay of the power file, or the time for a boot, has not passed.
	early bool
	// responds is true if the node renews its Lease, and its Ready condition is not Unknown.
	responds bool
	// rebooted is true if the record or the taint is about an earlier boot.
	rebooted bool
	// renewing is true if the Lease is renewed after the "off", and the node has not reported a new boot ID yet.
	renewing bool
	// survived is true if the boot that was switched off is known to run. The device has then switched another machine,
	// or only suspended this one.
	survived bool
	// uncertain is true while an "off" that has failed or timed out may still take effect.
	uncertain bool
	// abandoned is true once such an "off" would have stopped the node by now.
	abandoned bool
	// emptying is true while pods or volumes are still leaving the node.
	emptying bool
	// evictionOverdue is true if Kubernetes has given up removing a pod.
	evictionOverdue bool
	// hasTerminating is true if a pod that the taint has made terminate can be deleted by force at once.
	hasTerminating bool
	// startCheckDue is true if the machine was switched on long enough ago to read on.
	startCheckDue bool
	// destroyed is true if the machine can never run again.
	destroyed bool
	// keptOff is why the operator wants the machine to stay off, or "".
	keptOff string
	// awaitsStart is true if the machine is kept off only because it was found off.
	awaitsStart bool
}

// decide returns the next step. It is pure.
func decide(v view) step {
	offMayHitNewBoot := v.phase == nodestate.PowerOff && v.uncertain

	switch {
	case v.survived:
		return stepStop
	case v.rebooted && offMayHitNewBoot:
		// The record stays, so that the machine is started again if a late "off" hits the new boot.
		return stepUntaint
	case v.rebooted && v.phase != nodestate.PowerSwitchingOff:
		return stepEnd
	case v.wanted && v.taintRemoved:
		return stepPostpone
	case v.wanted && v.readsOff:
		return stepVerify
	case v.wanted && v.inMaintenance:
		// An "off" could hit a drained machine in the middle of its reboot, or of a firmware update.
		return stepRead
	case v.wanted && v.early:
		return stepDelay
	case v.wanted:
		return stepOff
	case v.phase == "", v.renewing:
		return stepWait
	case v.phase == nodestate.PowerSwitchingOff && !v.abandoned:
		// The node needs no fence any more, but an "off" may still arrive. Without the record, the machine would stay off.
		return stepWait
	case v.phase == nodestate.PowerSwitchingOff && v.responds:
		return stepAbandon
	default:
		return decideReturn(v)
	}
}

// decideReturn returns the next step towards the return of a machine that may be off.
func decideReturn(v view) step {
	switch {
	case v.destroyed:
		return stepDestroyed
	case v.phase == nodestate.PowerOn && v.startCheckDue && v.keptOff == "":
		return stepRestart
	case v.phase != nodestate.PowerOn && v.evictionOverdue && v.mayEmpty():
		return stepDelete
	case v.phase == nodestate.PowerOff && v.hasTerminating:
		return stepFinish
	case v.phase == nodestate.PowerOn, v.uncertain, v.emptying:
		// A late "off" would undo the start, and a new boot could start a pod that is still bound to the node.
		return stepWait
	case v.keptOff != "":
		return stepStayOff
	default:
		return stepOn
	}
}

// mayEmpty reports whether no user has asked to leave the node alone.
func (v view) mayEmpty() bool { return v.keptOff == "" || v.awaitsStart }
