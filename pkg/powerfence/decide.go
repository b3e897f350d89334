package powerfence

// step is what happens next to a node.
type step string

const (
	stepWait      step = "wait"
	stepOff       step = "off"       // switch the machine off, and taint the node
	stepDelay     step = "delay"     // report that the machine is switched off later
	stepPostpone  step = "postpone"  // report that the taint is set again once Ready is Unknown
	stepRead      step = "read"      // taint the node if its machine is off already
	stepVerify    step = "verify"    // likewise, after it has read off
	stepStayOff   step = "stay off"  // report why the machine is not switched on
	stepOn        step = "on"        // switch it on
	stepDelete    step = "delete"    // delete the pods that Kubernetes has left
	stepRestart   step = "restart"   // switch it on again if it reads off
	stepUntaint   step = "untaint"   // remove the taint, and keep a record of an "off" that may land
	stepAbandon   step = "abandon"   // end the fence of a node that runs
	stepEnd       step = "end"       // remove the record and the taint
	stepDestroyed step = "destroyed" // record that there is no machine to switch on
	stepStop      step = "stop"      // the node has outlived its "off"
)

// view is the input of decide.
type view struct {
	phase phase
	// wanted: the node does not respond, and a pod is freed once its machine is off.
	wanted bool
	// inMaintenance: a person may be rebooting or repairing the machine.
	inMaintenance bool
	// readsOff: a proven device has read the machine as off.
	readsOff bool
	// taintRemoved: another controller does not let the taint stay on a node that is Ready.
	taintRemoved bool
	// early: the node has not been Unknown for the delay of the file.
	early bool
	// responds: the node renews its Lease, and its Ready condition is not Unknown.
	responds bool
	// rebooted: the record or the taint is about an earlier boot.
	rebooted bool
	// renewing: the Lease is renewed after the "off", by a boot that has not shown to be a new one.
	renewing bool
	// survived: the boot that was switched off is known to run.
	survived bool
	// uncertain: an "off" may yet take effect. abandoned: it would have shown by now.
	uncertain, abandoned bool
	// emptying: pods or volumes are still leaving the node.
	emptying bool
	// evictionOverdue: Kubernetes has given up removing a pod.
	evictionOverdue bool
	// startCheckDue: the machine has had time to read on.
	startCheckDue bool
	// destroyed: the machine can never run again.
	destroyed bool
	// keptOff is why the operator wants the machine to stay off, or "".
	keptOff string
	// awaitsStart is true if it is kept off only because it was found off.
	awaitsStart bool
}

// decide returns the next step. It is pure.
func decide(v view) step {
	offMayHitNewBoot := v.phase == phaseOff && v.uncertain
	switch {
	case v.survived:
		return stepStop
	case v.rebooted && offMayHitNewBoot:
		return stepUntaint
	case v.rebooted && v.phase != phaseSwitchingOff:
		return stepEnd
	case v.wanted && v.taintRemoved:
		return stepPostpone
	case v.wanted && v.readsOff:
		return stepVerify
	case v.wanted && v.inMaintenance:
		return stepRead
	case v.wanted && v.early:
		return stepDelay
	case v.wanted:
		return stepOff
	case v.phase == "", v.renewing:
		return stepWait
	case v.phase == phaseSwitchingOff && !v.abandoned:
		return stepWait
	case v.phase == phaseSwitchingOff && v.responds:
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
	case v.phase == phaseOn && v.startCheckDue && v.keptOff == "":
		return stepRestart
	case v.phase != phaseOn && v.evictionOverdue && v.mayEmpty():
		return stepDelete
	case v.phase == phaseOn, v.uncertain, v.emptying:
		return stepWait
	case v.keptOff != "":
		return stepStayOff
	default:
		return stepOn
	}
}

// mayEmpty reports whether no user has asked to leave the node alone.
func (v view) mayEmpty() bool { return v.keptOff == "" || v.awaitsStart }
