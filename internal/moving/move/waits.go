package move

import "time"

// Deadline says how a wait ends. At its deadline ha-sidecar goes on if that is safe. Otherwise the wait becomes a
// problem with an alert, and lasts: no timer replaces a proof.
type Deadline struct {
	// After is how long the wait may last, unless the waiting controller gives a time of its own.
	After time.Duration
	// SetBy names what gives that time, or is empty.
	SetBy string
	// Then is how ha-sidecar goes on. It is empty if the wait becomes a problem.
	Then string
}

// pageAfter leaves time for a scrape within two minutes.
const pageAfter = 100 * time.Second

// afterAFailure is for a wait that a pod can also have without one.
var afterAFailure = Deadline{After: pageAfter, SetBy: "1m40s, or 3m for a start that follows no failure"}

// problemAfter is for a wait that only a change in the cluster can end.
func problemAfter(d time.Duration) Deadline { return Deadline{After: d} }

// endsAfter is for a wait whose controller knows when it ends. If it gives no time, it waits for something else.
func endsAfter(setBy, then string) Deadline {
	return Deadline{After: time.Minute, SetBy: setBy, Then: then}
}

// wait is the row of a reason that delays a move, the end of a hold, or a fence.
type wait struct {
	reason          Reason
	deadline        Deadline
	meaning, remedy string
}

var waits = []wait{
	// The failure.
	{Unconfirmed, problemAfter(2 * time.Minute), "the failure is not confirmed yet", "if this lasts, check the node and its node monitor"},
	{Stalled, endsAfter("ha-sidecar.io/stall-timeout, 2m by default", "the pod is moved"), "I/O hangs without an error, which the storage may ride out", "annotation ha-sidecar.io/stall-timeout on the pod or StorageClass changes this wait"},
	{MountMoveDelayed, endsAfter("1m after another failure, or 90s after the last such move in the pod's namespace", "the pod is evicted"), "the pod cannot mount, and waits for other moves", "read the pod's FailedMount events; if its node is at fault, drain the node"},
	{Unmounting, Deadline{After: 6 * time.Minute, Then: "the volume counts as failed on the node"}, "the grace period of the volume's pods is over, and a successor waits for their Ready node to release it", ""},
	{NotReadyStopping, Deadline{After: 2 * time.Minute, Then: "the volume counts as failed on the node"}, "the grace period of the volume's pods is over, and their node renews its Lease but is not Ready", ""},
	{"MaybeEverywhere", problemAfter(2 * time.Minute), "the volume may be inaccessible from every node, which is not confirmed yet", "if this lasts, check the storage system"},

	// The operator's settings.
	{AwaitingReconnect, endsAfter("--reconnect-timeout", "the node counts as failed, unless it has reconnected"), "the node does not report to the API server, but its machine runs, so its pods probably still work", "check the node's kubelet, and its connection to the API server"},
	{Maintenance, endsAfter("--maintenance-timeout", "the pod is moved, unless that needs the machine switched off"), "the node is cordoned and does not respond, which suggests maintenance", "to move the pods now, uncordon the node; to keep them there, annotate the node ha-sidecar.io/paused"},

	// The way.
	{PowerOff, problemAfter(time.Minute), "the node does not respond, and its machine is switched off first", "if its power device fails, repair that"},
	{SidecarFirst, endsAfter("the patience of that fence", "the machine is switched off"), "the ha-sidecar beside the driver may fence the volume, which spares the machine", ""},
	{BeingStopped, endsAfter("its grace period and 30s", "the pod counts as stuck, and is fenced"), "the kubelet is stopping the pod", ""},
	{"Detaching", endsAfter("30s, or 6m if the failure is not confirmed", "the volume is fenced"), "the volume's pods are gone, and Kubernetes still has time to detach it", ""},

	// Objects that are missing or disagree.
	{CachesNotSynced, problemAfter(time.Minute), "the caches are not filled yet", "if this lasts, look for denied requests in the log of ha-sidecar"},
	{"NodeMissing", problemAfter(time.Minute), "the Node was deleted and is not known to have been down, so Kubernetes removes its pods", "once its machine is off, delete the VolumeAttachments that name the node"},
	{"PersistentVolumeMissing", problemAfter(time.Minute), "no PersistentVolume has the volume's handle", "if this lasts, restore the PersistentVolume"},
	{"ClaimMissing", problemAfter(time.Minute), "a claim or its PersistentVolume does not exist", "if this lasts, restore the missing object"},
	{NamespaceMissing, problemAfter(time.Minute), "the pod's Namespace, which may opt out, is not known yet", "if this lasts, check that ha-sidecar may watch namespaces"},
	{AttachmentMissing, problemAfter(time.Minute), "a volume of the pod has no VolumeAttachment on the node yet", "if this lasts, check kube-controller-manager"},

	// The limits.
	{HoldOff, endsAfter("--hold-off", "the move begins"), "nothing moves right after a start or a change of leader (--hold-off)", ""},
	{StormSuspected, problemAfter(2 * time.Minute), "more nodes seem to be failing than may (--max-failing-nodes)", "if this lasts, check what these nodes have in common"},
	{BreakerOpen, endsAfter("--storm-cooldown, doubled by each failed trial", "one move begins as a trial"), "too many nodes failed at once", "check the storage system, and what these nodes have in common; " + moveNow},
	{BreakerHalfOpen, problemAfter(5 * time.Minute), "other pods are being moved as a trial after a mass failure", moveNow},
	{HoldLimit, problemAfter(time.Minute), "as many Ready nodes are held as may be (--max-failing-nodes)", "the pod is moved when one of these holds is released"},
	{"NodesHeld", problemAfter(time.Minute), "the nodes that could run the pod are held", "the pod is moved when one of these holds is released"},
	{"LastNodeForPod", problemAfter(time.Minute), "the move would hold the last node that another pod can use", "uncordon or repair another node for that pod"},
	{"NodeOverdue", problemAfter(time.Minute), "the pod could be scheduled to a node that no longer renews its Lease", "if this lasts, cordon that node"},
	{RateLimited, endsAfter("1m", "the move begins"), "too many pods were moved within a minute (--moves-per-minute)", ""},
	{WorkloadBackoff, endsAfter("--workload-backoff-max at most", "the move begins"), "the workload was moved several times in a row", ""},

	// A move that is under way.
	{StepHolding, problemAfter(time.Minute), "the node is being tainted, so that the successor starts elsewhere", "check the admission webhooks on Nodes"},
	{StepEvicting, problemAfter(time.Minute), "the pod is being evicted; the deadline runs from the end of its grace period", "check the pod's events, and the kubelet of its node"},
	{StepFencing, problemAfter(time.Minute), "the storage has not acknowledged the fence yet", "check the driver's log"},
	{StepDeleting, problemAfter(time.Minute), "the old pod is still there, and has no successor", "check the pod's finalizers, and the admission webhooks on pods"},
	{StepDetaching, problemAfter(2 * time.Minute), "a volume is still attached to the old node", "check that the driver's attacher runs, and the errors in the VolumeAttachment's status"},
	{NoSuccessor, problemAfter(pageAfter), "the pod's controller has created no successor", "check the events of that controller; if it is an operator whose only pod was on the failed node, delete that pod"},
	{Unscheduled, problemAfter(pageAfter), "no node fits the successor", "add, uncordon or repair a node that fits the pod and reaches its volumes"},
	{AwaitingNode, problemAfter(3 * time.Minute), "no node fits the successor, and an autoscaler may add one", "check the autoscaler and the size of the node group, or add a node that fits the pod"},
	{AwaitingAttach, afterAFailure, "a volume is not attached to the pod's node", "check the pod's events, and that the driver's attacher runs"},
	{AwaitingKubelet, afterAFailure, "the kubelet does not start or stop the pod", "check the kubelet and the container runtime of the pod's node; if they do not recover, drain and reboot the node"},
	{CannotStart, problemAfter(3 * time.Minute), "the pod waits for a mount, its sandbox or its image", "check the pod's events; if its node is at fault, cordon the node and delete the pod"},
	{NodeFlaps, problemAfter(3 * time.Minute), "the node keeps failing and coming back, so its failure is never confirmed", "drain and reboot the node"},
	{StepStarting, problemAfter(5 * time.Minute), "the successor is not Ready yet", "check the events and the log of the pod"},
	{NoProgress, Deadline{After: 10 * time.Second, Then: "the node's pods without data are replaced"}, "the failover may need a pod that was on the failed node, such as DNS, a webhook or an attacher", ""},
	{InProgress, problemAfter(time.Minute), "the volume is being fenced already", "if this lasts, see the events of its VolumeAttachment"},
	{OverridePending, Deadline{After: 30 * time.Second, SetBy: "--evict-deadline", Then: "the pod is deleted gracefully"}, "the eviction is denied, and ha-sidecar may override that", "if this lasts, check what denies the pod's deletion"},
	{"Throttled", problemAfter(time.Minute), "the API server throttles evictions", "if this lasts, check the load of the API server"},
	{"EvictionFailed", problemAfter(time.Minute), "the eviction failed", "if this lasts, check the API server and its admission webhooks"},
	{"ClosureChanged", problemAfter(time.Minute), "the pod uses the volume on this node and was not known when the move was decided, so a new decision is awaited", "if this lasts, see the events of the pod"},
	{PeerFence, problemAfter(time.Minute), "the ha-sidecar of another driver has yet to fence a volume of the pod", "if this lasts, check that ha-sidecar, and see its events on the pod"},
	{"AttachmentUnknown", problemAfter(time.Minute), "a VolumeAttachment of the move was not found yet", "if this lasts, check kube-controller-manager"},
	{"StillAttached", problemAfter(time.Minute), "the pod's volume is still being taken off another node", "if this lasts, check the attacher and the log of the driver"},
	{"NodeStatusForbidden", problemAfter(2 * time.Minute), "ha-sidecar may not remove fenced volumes from the Node's status.volumesInUse, so they are attached elsewhere up to a minute later", "grant it patch on nodes/status"},

	// The power fence. A reason that begins with Machine keeps a fenced machine from coming back.
	{PowerOffDelayed, endsAfter("delay in the power file, or 5m for a machine that has just started or has announced a shutdown", "the machine is switched off"), "the node has time to respond again", ""},
	{TaintRemoved, problemAfter(time.Minute), "the machine is off, but another controller has removed the taint out-of-service from its node; the taint is set again once the node's Ready condition is Unknown", "if this lasts, check kube-controller-manager"},
	{CordonedNotOff, problemAfter(10 * time.Minute), "pods wait for the volumes of a cordoned node whose machine is not verified to be off", "uncordon the node to have it switched off"},
	{"PowerOffUncertain", endsAfter("the device's timeout and 1m", "the machine is switched on"), "a failed call, or one of an earlier leader, may still switch the machine off", ""},
	{"KeptOff", problemAfter(7 * 24 * time.Hour), "the machine stays off for powerOn: false, a cordon, a pause or a user's taint", "start the machine when it is repaired, or delete its Node"},
	{"MachineEmptying", problemAfter(5 * time.Minute), "the machine stays off until its pods have left; ha-sidecar deletes those that Kubernetes leaves", "check the events of these pods, and what denies their deletion"},
	{"MachineNotStarted", problemAfter(5 * time.Minute), "the machine is not switched on yet", "start the machine yourself; if ha-sidecar has failed to, repair its power device"},
	{"MachineBooting", problemAfter(10 * time.Minute), "the machine was switched on and has not reported a new boot; it is switched on again whenever it reads off", "check the machine's console; cordon the node while you repair it"},
	{"MachineUnidentified", problemAfter(2 * time.Minute), "a node that was switched off renews its Lease without reporting its boot ID, which suspends all power fencing", "check the kubelet's log, the webhooks on Nodes, and whether the device has switched another machine off"},
	{"MachineNotReleased", problemAfter(5 * time.Minute), "the record and the taint of the power fence are not removed yet", "check what denies ha-sidecar's changes to the Node"},

	// The detach fence.
	{DetachPending, problemAfter(time.Minute), "the driver's attacher has not detached the volume", "check that the attacher runs on a working node, and read its log"},
	{DetachUnconfirmed, problemAfter(30 * time.Second), "the attacher's finalizer is gone, but the volume is still marked as attached", "if the storage shows the volume as detached, set status.attached of the VolumeAttachment to false"},

	// The hold.
	{HeldForMove, problemAfter(10 * time.Minute), "volumes are still being moved off the node", "see what that move waits for"},
	{HeldForPowerFence, problemAfter(20 * time.Minute), "the power fence has yet to return the node, which volumes have left", "see what the power fence waits for"},
	{HeldUntilClean, problemAfter(10 * time.Minute), "fenced volumes may still be mounted there", "drain and reboot the node or, once it is clean, annotate it ha-sidecar.io/unfence=REASON"},
	{HeldUntilReady, problemAfter(15 * time.Minute), "the node is not Ready, and pods have lost their volumes there", "repair or start its machine; if the machine is gone for good, delete the Node"},
	{HeldUntilRecovery, Deadline{After: 15 * time.Minute, SetBy: "--suspect-for"}, "volumes have failed there", "the hold ends by itself, usually after --suspect-for (10 minutes by default); if it lasts, check the node's path to the storage"},
	{HeldForAddress, problemAfter(10 * time.Minute), "the storage may refuse one of its addresses", "the hold ends by itself when that fence is lifted"},
	{DeletedNodeFenced, problemAfter(10 * time.Minute), "the storage still refuses the addresses of a deleted Node", "once its machine is off, annotate the ConfigMap of the fences ha-sidecar.io/machine-off=NODE"},
	{"UnfenceWaits", problemAfter(5 * time.Minute), "volumes are still being moved off this node, and the annotation ha-sidecar.io/unfence is applied when that is over", "if this lasts, see the events of the node"},
	{"UnfenceFailed", problemAfter(5 * time.Minute), "the storage has not given the node its access back", "check the driver's log; with a network fence, also that csi-addons runs, and that the storage's user may lift a fence"},
}

func rowsOfWaits() (rows []Row) {
	for _, w := range waits {
		rows = append(rows, Row{w.reason, Delays, w.meaning, w.remedy})
	}
	return rows
}

// Deadline returns how a wait ends. It is zero for a refusal, which is a problem at once.
func (r Reason) Deadline() Deadline {
	for _, w := range waits {
		if w.reason == r {
			return w.deadline
		}
	}
	return Deadline{}
}
