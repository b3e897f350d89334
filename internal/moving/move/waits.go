package move

import "time"

// Deadline defines how a wait ends. At its deadline ha-sidecar goes on if that is safe. Otherwise the wait becomes a
// problem with an alert, and lasts: no timeout shows that a node has stopped writing.
type Deadline struct {
	// After is how long the wait may last, unless the waiting controller gives a time of its own.
	After time.Duration
	// SetBy names what gives that time, or is empty.
	SetBy string
	// Then is how ha-sidecar goes on. It is empty if the wait becomes a problem.
	Then string
}

// successorDeadline is the usual deadline of a successor's steps.
const successorDeadline = 100 * time.Second

// afterAFailure is the deadline of a wait that a pod can also have in an ordinary start, where it gets more time.
var afterAFailure = Deadline{After: successorDeadline, SetBy: "1m40s, or 3m for a start that follows no failure"}

// problemAfter returns the deadline of a wait that only a change in the cluster can end. After d it is reported as a
// problem.
func problemAfter(d time.Duration) Deadline { return Deadline{After: d} }

// endsAfter returns the deadline of a wait that ends by itself, at a time that its controller gives. If the controller
// gives no time, the wait is overdue after a minute.
func endsAfter(setBy, then string) Deadline {
	return Deadline{After: time.Minute, SetBy: setBy, Then: then}
}

// waits has the reasons that delay a move, the end of a hold, or a fence.
var waits = []Row{
	// The failure.
	{Reason: Unconfirmed, Effect: Delays, Deadline: problemAfter(2 * time.Minute), Meaning: "the failure is not confirmed yet", Remedy: "if this lasts, check the node and its node monitor"},
	{Reason: MaybeEverywhere, Effect: Delays, Deadline: problemAfter(2 * time.Minute), Meaning: "the volume may be inaccessible from every node, which is not confirmed yet", Remedy: "if this lasts, check the storage system"},
	{Reason: Stalled, Effect: Delays, Deadline: endsAfter("ha-sidecar.io/stall-timeout, 2m by default", "the pod is moved"), EventAtOnce: true, Meaning: "I/O hangs without an error, which the storage may ride out", Remedy: "annotation ha-sidecar.io/stall-timeout on the pod or StorageClass changes this wait"},
	{
		Reason: MountFails, Effect: Delays, Deadline: problemAfter(5 * time.Minute), Action: DeletePod,
		Meaning:    "the pod cannot attach or mount a volume, and Kubernetes keeps trying",
		Remedy:     "read the pod's events; if its node is at fault, cordon the node and delete the pod",
		Prevention: "read the pod's events",
	},
	{
		Reason: MountMoveDelayed, Effect: Delays, Deadline: endsAfter("1m after another failure, or 90s after the last such move in the pod's namespace", "the pod is evicted"),
		Meaning:    "the pod cannot mount, and waits for other moves",
		Remedy:     "read the pod's events; if its node is at fault, drain the node",
		Prevention: "read the pod's events",
	},

	// The operator's settings.
	{Reason: AwaitingReconnect, Effect: Delays, Deadline: endsAfter("--reconnect-timeout", "the node counts as failed, unless it has reconnected"), Meaning: "the node does not report to the API server, but its machine runs, so its pods probably still work", Remedy: "check the node's kubelet, and its connection to the API server"},
	{
		Reason: Maintenance, Effect: Delays, Deadline: endsAfter("--maintenance-timeout", "the pod is moved, unless that needs the machine switched off"), EndsIfOff: true, AwaitsReturn: true, Action: Uncordon, EventAtOnce: true,
		Meaning:    "the node is cordoned and does not respond, which suggests maintenance",
		Remedy:     "to move the pods now, uncordon the node; to keep them there, annotate the node ha-sidecar.io/paused",
		Prevention: "uncordon the node once its maintenance is over",
	},

	// The way.
	{
		Reason: PowerOff, Effect: Delays, Deadline: problemAfter(time.Minute), EndsIfOff: true, EventAtOnce: true,
		Meaning:    "the node does not respond, and its machine must be off before its pods move",
		Remedy:     "if its power device fails, repair that",
		Prevention: "keep the power device reachable",
	},
	{Reason: SidecarFirst, Effect: Delays, Deadline: endsAfter("the timeout of that fence", "the machine is switched off"), EndsIfOff: true, Meaning: "the ha-sidecar beside the driver may fence the volume, which spares the machine"},
	{Reason: BeingStopped, Effect: Delays, Deadline: endsAfter("its grace period and 30s", "the pod counts as stuck, and is fenced"), Meaning: "the kubelet is stopping the pod"},
	{Reason: Detaching, Effect: Delays, Deadline: endsAfter("30s, or 6m if the failure is not confirmed", "the volume is fenced"), Meaning: "the volume's pods are gone, and Kubernetes still has time to detach it"},

	// Objects that are missing or disagree.
	{Reason: ObjectMissing, Effect: Delays, Deadline: problemAfter(time.Minute), Meaning: "the Node, a PersistentVolume, a claim or the pod's Namespace does not exist", Remedy: "if this lasts, restore the missing object"},
	{Reason: AttachmentMissing, Effect: Delays, Deadline: problemAfter(time.Minute), EndsIfOff: true, Meaning: "a volume of the pod has no VolumeAttachment on the node yet", Remedy: "if this lasts, check kube-controller-manager"},

	// The limits.
	{Reason: HoldOff, Effect: Delays, Deadline: endsAfter("--hold-off", "the move begins"), Meaning: "nothing moves right after a start or a change of leader (--hold-off)"},
	{Reason: StormSuspected, Effect: Delays, Deadline: problemAfter(2 * time.Minute), EndsIfOff: true, Meaning: "more nodes seem to be failing than may (--max-failing-nodes)", Remedy: "if this lasts, check what these nodes have in common"},
	{
		Reason: BreakerOpen, Effect: Delays, Deadline: endsAfter("--storm-cooldown, doubled by each failed trial", "one move begins as a trial"), EndsIfOff: true, EventAtOnce: true,
		Meaning:    "too many nodes failed at once",
		Remedy:     checkCommon,
		Prevention: "repair the failing nodes, and restart the pods there whose volumes have failed",
	},
	{
		Reason: BreakerHalfOpen, Effect: Delays, Deadline: problemAfter(5 * time.Minute), EndsIfOff: true, EventAtOnce: true,
		Meaning:    "other pods are being moved as a trial after a mass failure",
		Remedy:     checkCommon,
		Prevention: "repair the failing nodes, and wait until the trial has ended",
	},
	{
		Reason: HoldLimit, Effect: Delays, Deadline: problemAfter(time.Minute), EndsIfOff: true, Action: DeletePod, EventAtOnce: true,
		Meaning:    "as many Ready nodes are held as may be (--max-failing-nodes)",
		Remedy:     "wait until one of these holds is released; or, to move this pod off a node that responds, cordon its node and delete the pod",
		Prevention: "the pod is moved when one of these holds is released",
	},
	{Reason: NoFreeNode, Effect: Delays, Deadline: problemAfter(time.Minute), EventAtOnce: true, Meaning: "the nodes that could run the pod are held or no longer renew their Leases, or the move would hold the last node of another pod", Remedy: "the pod is moved when one of these holds is released"},
	{Reason: RateLimited, Effect: Delays, Deadline: endsAfter("1m", "the move begins"), EndsIfOff: true, Meaning: "too many pods were moved within a minute (--moves-per-minute)"},
	{Reason: WorkloadBackoff, Effect: Delays, Deadline: endsAfter("--workload-backoff-max at most", "the move begins"), EndsIfOff: true, EventAtOnce: true, Meaning: "the workload was moved several times in a row", Remedy: "check the storage system, since these moves have not helped"},

	// A move that is under way.
	{Reason: StepHolding, Effect: Delays, Deadline: problemAfter(time.Minute), Meaning: "the node is being tainted, so that the successor starts elsewhere", Remedy: "check the admission webhooks on Nodes"},
	{Reason: StepEvicting, Effect: Delays, Deadline: problemAfter(time.Minute), Meaning: "the pod is being evicted; the deadline runs from the end of its grace period", Remedy: "check the pod's events, and the kubelet of its node"},
	{Reason: StepFencing, Effect: Delays, Deadline: problemAfter(time.Minute), EndsIfOff: true, Meaning: "the storage has not acknowledged the fence yet", Remedy: "check the driver's log"},
	{Reason: StepDeleting, Effect: Delays, Deadline: problemAfter(time.Minute), Meaning: "the old pod is still there, and has no successor", Remedy: "check the pod's finalizers, and the admission webhooks on pods"},
	{Reason: StepDetaching, Effect: Delays, Deadline: problemAfter(2 * time.Minute), Meaning: "a volume is still attached to the old node", Remedy: "check that the driver's attacher runs, and the errors in the VolumeAttachment's status"},
	{Reason: NoSuccessor, Effect: Delays, Deadline: problemAfter(successorDeadline), Meaning: "the pod's controller has created no successor", Remedy: "check the events of that controller; if it is an operator whose only pod was on the failed node, delete that pod; if it waits for the old containers to stop, repair the failed node's kubelet"},
	{Reason: Unscheduled, Effect: Delays, Deadline: problemAfter(successorDeadline), Action: AddNode, Meaning: "no node fits the successor", Remedy: "add, uncordon or repair a node that fits the pod and reaches its volumes"},
	{Reason: AwaitingNode, Effect: Delays, Deadline: problemAfter(3 * time.Minute), Action: AddNode, Meaning: "no node fits the successor, and an autoscaler may add one", Remedy: "check the autoscaler and the size of the node group, or add a node that fits the pod"},
	{Reason: AwaitingAttach, Effect: Delays, Deadline: afterAFailure, Meaning: "a volume is not attached to the pod's node", Remedy: "check the pod's events, and that the driver's attacher runs"},
	{Reason: AwaitingKubelet, Effect: Delays, Deadline: afterAFailure, Action: Reboot, Meaning: "the kubelet does not start or stop the pod", Remedy: "check the kubelet and the container runtime of the pod's node; if they do not recover, drain and reboot the node"},
	{Reason: CannotStart, Effect: Delays, Deadline: Deadline{After: 5 * time.Minute, SetBy: "5m, or 3m for a start that follows no failure"}, Meaning: "the pod waits for a mount, its sandbox, its image or a container", Remedy: "read the pod's events, and check the kubelet and the container runtime of its node; a check of the filesystem or a change of ownership (fsGroup) can take long, so let that finish"},
	{Reason: NodeFlaps, Effect: Delays, Deadline: problemAfter(3 * time.Minute), Action: Reboot, Meaning: "the node keeps failing and coming back, so its failure is never confirmed", Remedy: "check the kubelet and the container runtime of the node; if they do not recover, drain and reboot the node"},
	{Reason: StepStarting, Effect: Delays, Deadline: problemAfter(5 * time.Minute), Meaning: "the successor is not Ready yet", Remedy: "check the events and the log of the pod"},
	{Reason: OverridePending, Effect: Delays, Deadline: Deadline{After: 30 * time.Second, SetBy: "--evict-deadline", Then: "the pod is deleted gracefully"}, Meaning: "the eviction is denied, and ha-sidecar may override that", Remedy: "if this lasts, check what denies the pod's deletion"},
	{Reason: EvictionFailed, Effect: Delays, Deadline: problemAfter(time.Minute), Meaning: "the eviction has failed, or the API server throttles it", Remedy: "if this lasts, check the API server, its load and its admission webhooks"},
	{Reason: ClosureChanged, Effect: Delays, Deadline: problemAfter(time.Minute), Meaning: "the pod uses the volume on this node and was not known when the move was decided, so a new decision is awaited", Remedy: "if this lasts, see the events of the pod"},
	{Reason: PeerFence, Effect: Delays, Deadline: problemAfter(time.Minute), Meaning: "the ha-sidecar of another driver has yet to fence a volume of the pod", Remedy: "if this lasts, check that ha-sidecar, and see its events on the pod"},

	// The power fence. A reason that begins with Machine keeps a fenced machine from coming back.
	{Reason: PowerOffDelayed, Effect: Delays, Deadline: endsAfter("delay in the power file, or 5m for a machine that has just started or has announced a shutdown", "the machine is switched off"), EndsIfOff: true, AwaitsReturn: true, Meaning: "the node has time to respond again"},
	{Reason: TaintRemoved, Effect: Delays, Deadline: problemAfter(time.Minute), Meaning: "the machine is off, but another controller has removed the taint out-of-service from its node; the taint is set again once the node's Ready condition is Unknown", Remedy: "if this lasts, check kube-controller-manager"},
	{
		Reason: CordonedNotOff, Effect: Delays, Deadline: problemAfter(10 * time.Minute), EndsIfOff: true,
		Meaning:    "pods wait for the volumes of a cordoned node whose machine is not verified to be off",
		Remedy:     "uncordon the node to have it switched off",
		Prevention: "uncordon the node once its maintenance is over",
	},
	{Reason: PowerOffUncertain, Effect: Delays, Deadline: endsAfter("the device's timeout and 1m", "the machine is switched on"), Meaning: "a failed call, or one of an earlier leader, may still switch the machine off"},
	{Reason: KeptOff, Effect: Delays, Deadline: problemAfter(7 * 24 * time.Hour), Meaning: "the machine stays off for powerOn: false, a cordon, a pause or a user's taint", Remedy: "start the machine when it is repaired, or delete its Node"},
	{Reason: MachineEmptying, Effect: Delays, Deadline: problemAfter(5 * time.Minute), Meaning: "the machine stays off until its pods have left; ha-sidecar deletes those that Kubernetes leaves", Remedy: "check the events of these pods, and what denies their deletion"},
	{Reason: MachineNotStarted, Effect: Delays, Deadline: problemAfter(5 * time.Minute), Meaning: "the machine is not switched on yet", Remedy: "start the machine yourself; if ha-sidecar has failed to, repair its power device"},
	{Reason: MachineBooting, Effect: Delays, Deadline: problemAfter(10 * time.Minute), Meaning: "the machine was switched on and has not reported a new boot; it is switched on again whenever it reads off", Remedy: "check the machine's console; cordon the node while you repair it"},
	{Reason: MachineUnidentified, Effect: Delays, Deadline: problemAfter(2 * time.Minute), Meaning: "a node that was switched off renews its Lease without reporting its boot ID, which suspends all power fencing", Remedy: "check the kubelet's log, the webhooks on Nodes, and whether the device has switched another machine off"},
	{Reason: MachineNotReleased, Effect: Delays, Deadline: problemAfter(5 * time.Minute), Meaning: "the record and the taint of the power fence are not removed yet", Remedy: "check what denies ha-sidecar's changes to the Node"},

	// The detach fence.
	{Reason: DetachPending, Effect: Delays, Deadline: problemAfter(time.Minute), Meaning: "the driver's attacher has not detached the volume", Remedy: "read the log of the driver's attacher (usually the container csi-attacher of its controller), and restart it if it hangs; the pod can start nowhere else until the volume is detached"},
	{Reason: DetachUnconfirmed, Effect: Delays, Deadline: problemAfter(30 * time.Second), EndsIfOff: true, Meaning: "the attacher's finalizer is gone, but the volume is still marked as attached", Remedy: "if the storage shows the volume as detached, set status.attached of the VolumeAttachment to false"},

	// The hold.
	{Reason: HeldForMove, Effect: Delays, Deadline: problemAfter(10 * time.Minute), Meaning: "volumes are still being moved off the node", Remedy: "the hold ends after that move; kubectl ha-sidecar status -A names the pods that are still down"},
	{Reason: HeldForPowerFence, Effect: Delays, Deadline: problemAfter(20 * time.Minute), Meaning: "the power fence has yet to return the node, which volumes have left", Remedy: "the hold ends when the machine has booted; if it stays off, check its console and its power device"},
	{Reason: HeldUntilClean, Effect: Delays, Deadline: problemAfter(10 * time.Minute), Action: Reboot, Meaning: "fenced volumes may still be mounted there", Remedy: "drain and reboot the node or, once it has no old mounts, annotate it ha-sidecar.io/unfence=REASON"},
	{Reason: HeldUntilReady, Effect: Delays, Deadline: problemAfter(15 * time.Minute), Meaning: "the node is not Ready, and volumes were moved off it", Remedy: "repair or start its machine; if the machine is gone for good, delete the Node"},
	{Reason: HeldUntilRecovery, Effect: Delays, Deadline: Deadline{After: 15 * time.Minute, SetBy: "--suspect-for"}, Meaning: "volumes have failed there", Remedy: "the hold ends by itself, usually after --suspect-for (10 minutes by default); if it lasts, check the node's path to the storage"},
	{Reason: HeldForAddress, Effect: Delays, Deadline: problemAfter(10 * time.Minute), Meaning: "the storage may refuse one of its addresses", Remedy: "the hold ends by itself when that fence is lifted"},
	{Reason: DeletedNodeFenced, Effect: Delays, Deadline: problemAfter(10 * time.Minute), Meaning: "the storage still refuses the addresses of a deleted Node", Remedy: "once its machine is off, annotate the ConfigMap of the fences ha-sidecar.io/machine-off=NODE"},
	{Reason: UnfenceFailed, Effect: Delays, Deadline: problemAfter(5 * time.Minute), Meaning: "the storage has not given the node its access back", Remedy: "check the driver's log; with a network fence, also that csi-addons runs, and that the storage's user may lift a fence"},
}
