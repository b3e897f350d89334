package move

import "strings"

// Reason names an argument for or against a move. It is a label of metrics, and so never changes.
type Reason string

// The reasons that this package gives. pkg/failover and pkg/hacontroller name the others.
const (
	OptedOut          Reason = "OptedOut"
	NotOptedIn        Reason = "NotOptedIn"
	NamespaceMissing  Reason = "NamespaceMissing"
	ScopeInvalid      Reason = "ScopeInvalid"
	DaemonSet         Reason = "DaemonSetPod"
	Mirror            Reason = "MirrorPod"
	Ownerless         Reason = "OwnerlessPod"
	UnorderedMounts   Reason = "UnorderedMounts"
	SharedDisk        Reason = "SharedDisk"
	CannotStop        Reason = "PodCannotStop"
	Finalizers        Reason = "PodFinalizers"
	AttachNotRequired Reason = "AttachNotRequired"
	NoFence           Reason = "NoFence"
	UnsafeVolume      Reason = "UnsafeVolume"
)

// The waits of pkg/health for a volume to leave its node.
const (
	Unmounting       Reason = "Unmounting"
	NotReadyStopping Reason = "NotReadyStopping"
)

// The reasons that internal/moving/hold and pkg/networkfence give.
const (
	HeldForMove       Reason = "HeldForMove"
	HeldForPowerFence Reason = "HeldForPowerFence"
	HeldForAddress    Reason = "HeldForAddress"
	HeldUntilClean    Reason = "HeldUntilClean"
	HeldUntilReady    Reason = "HeldUntilReady"
	HeldUntilRecovery Reason = "HeldUntilRecovery"
	DeletedNodeFenced Reason = "DeletedNodeFenced"
	AddressAssumed    Reason = "FenceAddressAssumed"
)

// The reasons that internal/moving/budget gives.
const (
	HoldOff         Reason = "HoldOff"
	StormSuspected  Reason = "StormSuspected"
	BreakerOpen     Reason = "BreakerOpen"
	BreakerHalfOpen Reason = "BreakerHalfOpen"
	HoldLimit       Reason = "HoldLimit"
	RateLimited     Reason = "RateLimited"
	WorkloadBackoff Reason = "WorkloadBackoff"
)

// The reasons that ha-sidecar status gives. Only it shows the last five.
const (
	DisruptionBudget  Reason = "DisruptionBudget"
	SeveralBudgets    Reason = "SeveralDisruptionBudgets"
	NotMonitored      Reason = "NotMonitored"
	NotWatched        Reason = "NotWatched"
	StaysPending      Reason = "StaysPending"
	ToleratesHold     Reason = "ToleratesHold"
	NeighbourOptedOut Reason = "NeighbourOptedOut"
	PowerUnproven     Reason = "PowerUnproven"
	FenceNotTrusted   Reason = "FenceNotTrusted"
	AttacherMayThaw   Reason = "AttacherMayThaw"
	DetachNeedsHost   Reason = "DetachNeedsHost"
	FenceUnproven     Reason = "FenceUnproven"
)

// The reasons about what a move depends on. Only ha-sidecar status shows them, each with a problem of the same name.
const (
	WebhookOnOneNode  Reason = "WebhookOnOneNode"
	WebhookDown       Reason = "WebhookDown"
	AttacherOnOneNode Reason = "AttacherOnOneNode"
	AttacherDown      Reason = "AttacherDown"
	AttacherLeaseLong Reason = "AttacherLeaseLong"
	OperatorOnOneNode Reason = "OperatorOnOneNode"
	AddonsDown        Reason = "AddonsDown"
	AddonsOnOneNode   Reason = "AddonsOnOneNode"
	AddonsLeaseLong   Reason = "AddonsLeaseLong"
	PeerFence         Reason = "PeerFence"
	OneReplica        Reason = "OneReplica"
	MissingPermission Reason = "MissingPermission"
)

// The reasons of the controllers that other packages act on.
const (
	Paused              Reason = "Paused"
	SharedVolume        Reason = "SharedVolume"
	RequiredPodAffinity Reason = "RequiredPodAffinity"
	MayNotStop          Reason = "MayNotStop"
	FencedIfAllFail     Reason = "FencedIfAllFail"
	MountsNowhere       Reason = "MountsNowhere"
	MountNotMoved       Reason = "MountNotMoved"
	MountMoveDelayed    Reason = "MountMoveDelayed"
	NeedsNewNode        Reason = "NeedsNewNode"
	NoPowerFence        Reason = "NoPowerFence"
	NoUser              Reason = "NoUser"
	NotDetached         Reason = "NotDetached"
	NotStopped          Reason = "NotStopped"
	TaintRemoved        Reason = "TaintRemoved"
	ProofLost           Reason = "ProofLost"
	UnreadableHold      Reason = "UnreadableHold"
	Unconfirmed         Reason = "Unconfirmed"
	AwaitingReconnect   Reason = "AwaitingReconnect"
	Maintenance         Reason = "Maintenance"
	PowerOff            Reason = "PowerOff"
	SidecarFirst        Reason = "SidecarFirst"
	CachesNotSynced     Reason = "CachesNotSynced"
	AttachmentMissing   Reason = "AttachmentMissing"
	InProgress          Reason = "InProgress"
	PowerOffDelayed     Reason = "PowerOffDelayed"
	CordonedNotOff      Reason = "CordonedNotOff"
	DetachPending       Reason = "DetachPending"
	Stalled             Reason = "Stalled"
	BeingStopped        Reason = "PodBeingStopped"
	OverridePending     Reason = "OverridePending"
	DetachUnconfirmed   Reason = "DetachUnconfirmed"
)

// IsChosen reports whether a pod stays because its owner wants that.
func IsChosen(r Reason) bool { return r == OptedOut || r == NotOptedIn }

// Effect is what a reason does to a move. Its values are those of failover.Action.
type Effect string

// The effects, from the weakest to the strongest.
const (
	Permits Effect = "move"
	Delays  Effect = "wait"
	Refuses Effect = "refuse"
	Reports Effect = "report"
)

// Row explains a reason. Events and docs/reference/reasons.md are made from the rows.
type Row struct {
	Reason  Reason
	Effect  Effect
	Meaning string
	// Remedy is what a user can do on any node, or empty. Reason.Remedy adds the step that depends on the node.
	Remedy string
}

// The ways out that several remedies share.
const (
	testFence     = "drain another node, and run kubectl ha-sidecar fence test there for the volume's StorageClass"
	spareAttacher = "set up the power fence, run the driver's controller on nodes without stateful pods, or give its attacher --reconcile-sync=87600h"
	fenceVolume   = "if the driver's detach revokes access, declare the fence detach for the StorageClass (cluster.fences in the chart) or, beside a driver, set --fence=detach (failover.fence)"
	declareFence  = "test the storage's fence with `kubectl ha-sidecar fence test`, and declare it in cluster.fences or the StorageClass annotation ha-sidecar.io/fence; or set --power-config (cluster.power in the chart); or, beside a driver, set --fence (failover.fence)"
	moveNow       = "to move this pod off a node that responds, cordon its node and delete the pod"
)

// besideDriver rewords the ways out whose settings a sidecar does not have.
var besideDriver = strings.NewReplacer(
	declareFence, "test the storage's fence with `kubectl ha-sidecar fence test`, and set --fence (failover.fence in the chart); if the storage has none, also run ha-sidecar cluster with the power fence",
	fenceVolume, "if the driver's detach revokes access, set --fence=detach (failover.fence in the chart)",
)

// rows has all reasons. One that delays belongs in waits.go, which asks for its deadline.
var rows = append(rowsOfWaits(), []Row{
	// The failure.
	{"ConfirmedInaccessible", Permits, "the volume is confirmed to be inaccessible from the node", ""},
	{"VolumeUnusable", Refuses, "a volume of the pod has lost data, or is inaccessible from every node", "check the storage system"},
	{"InaccessibleEverywhere", Reports, "the volume may be inaccessible from every node", "a move cannot help, check the storage system"},
	{"DataLoss", Reports, "the driver reports lost data", "a move cannot bring it back, restore from a copy"},
	{"Degraded", Reports, "the volume works with reduced capability, and is not moved", ""},
	{"Suspect", Reports, "the volume failed on the node, and is no longer monitored there", ""},
	{"NotAttached", Reports, "the volume is not attached to the node, and no pod there uses it", ""},
	{NotMonitored, Refuses, "no node monitor checks the volumes on the pod's node, so a lost path may go unnoticed", "run the node monitor there (nodeMonitor.enabled in the chart), unless the kubelet reports volume health; if Pod Security refuses its pods, label its namespace pod-security.kubernetes.io/enforce=privileged"},
	{NotWatched, Refuses, "no ha-sidecar watches a volume of the pod", "if it is a CSI volume, install ha-sidecar cluster or add its driver to --drivers (cluster.drivers in the chart)"},

	// The operator's settings.
	{OnlyObserving, Reports, "the pod is down, and failover only observes", "set --failover-mode=enforce (failover.mode in the chart)"},
	{NoAnswer, Refuses, "the pod's node has failed, and no ha-sidecar has answered for the pod", "install ha-sidecar, or resolve the problems that status shows"},
	{"ModeOff", Reports, "failover is switched off", "--failover-mode=observe (failover.mode in the chart) shows what it would do"},
	{Paused, Refuses, "failover is paused for the driver or the node", "remove annotation ha-sidecar.io/paused to resume"},
	{OptedOut, Refuses, "the pod has opted out, or the fence would cut off a pod that has", "to allow the move, set ha-sidecar.io/failover=enabled there"},
	{NeighbourOptedOut, Refuses, "the fence would cut off another pod that has opted out or not opted in; events call this OptedOut", "to allow the move, set ha-sidecar.io/failover=enabled there; or, unless the two pods share a volume, annotate that pod's Namespace ha-sidecar.io/fence-veto=ignore"},
	{NotOptedIn, Refuses, "the pod has not opted in (--failover-scope=opt-in)", "annotate its claim or its namespace ha-sidecar.io/failover=enabled"},
	{ScopeInvalid, Refuses, "ha-sidecar.io/failover has an unknown value", "set it to enabled or disabled"},
	{"PodNotSelected", Refuses, "the pod selector does not select the pod, and its volume must not be detached while it runs", "widen the pod selector"},

	// The pod.
	{DaemonSet, Refuses, "a pod of a DaemonSet would come back on the same node", ""},
	{Mirror, Refuses, "the pod is static, so only its node can stop it", ""},
	{Ownerless, Refuses, "no controller would recreate the pod", "annotate it ha-sidecar.io/allow-ownerless=true to have it deleted anyway"},
	{"OwnerlessAllowed", Permits, "the pod has no controller, and is annotated to allow its permanent deletion", ""},
	{SharedVolume, Refuses, "the pod shares a volume that only one node may write with a pod that stays", "see the events of that pod"},
	{"NowhereToGo", Refuses, "no other node can run the pod", "add, uncordon or repair a node that fits the pod and reaches its volumes"},
	{StaysPending, Refuses, "the pod would be deleted, but no node can run it beside the other pods of its failed node", "add capacity for the pods of one node"},
	{ToleratesHold, Refuses, "the pod tolerates the hold, so its successor could be scheduled to the failed node", "limit the pod's tolerations to the keys that it needs"},
	{RequiredPodAffinity, Refuses, "the pod must run on the node of a pod that is not moved", "move both by hand, or make the affinity preferred"},
	{NeedsNewNode, Permits, "no other node can run the pod, but a new node like the failed one could", ""},
	{"DestinationUnchecked", Permits, "the pod has scheduling constraints that ha-sidecar cannot check", ""},

	// The way.
	{AddressAssumed, Permits, "the storage may see the node at an address that the fence would not block, so the pod does not count as protected", "run the node monitor with nodeMonitor.readDevices, and create a NetworkFenceClass; or state all addresses of each node with --fence-addresses (failover.fenceAddresses in the chart)"},
	{"OutOfService", Permits, "the machine is off", ""},
	{UnorderedMounts, Refuses, "nothing keeps the pod's successor from mounting a volume that the old node still writes", "drain the node by hand, or annotate the pod ha-sidecar.io/allow-unsafe-volumes=true if two mounts do no harm"},
	{SharedDisk, Refuses, "a move could mount a disk filesystem on two nodes, which ruins it", "make the volume ReadWriteOnce, or stop all its pods and start them on one node once the old node has unmounted it; if it is in fact a network filesystem, annotate its claim or StorageClass ha-sidecar.io/network-filesystem=true"},
	{AttachNotRequired, Refuses, "the node does not respond, and a driver without attachments (attachRequired=false) has no fence", "run ha-sidecar cluster with --power-config (cluster.power in the chart)"},
	{NoFence, Refuses, "a node that does not respond may still write, and no fence is available to stop it", declareFence},
	{FenceNotTrusted, Refuses, "the storage fence has failed its test, or lacks a proof that it needs for this volume", testFence},
	{AttacherMayThaw, Refuses, "the driver's leading attacher may be frozen with a failed node, and would undo the detach when it thaws", "for the next time, " + spareAttacher},
	{NoPowerFence, Refuses, "the node does not respond, and its machine may not be switched off", ""},
	{"NoOutlet", Refuses, "the machine's power devices would fail together with it, so nothing could verify that it is off", "add its switched outlets to the power file, or use a storage fence; otherwise such a failure would wait until a person confirms that the machine is off"},
	{"PowerUnchecked", Permits, "no power device of the node has answered yet, so the pod does not count as protected", "ask again when the leader has checked the devices"},
	{FenceUnproven, Permits, "the fence of a volume's StorageClass has not passed a test, so the pod does not count as protected", "run kubectl ha-sidecar fence test for the class"},
	{PowerUnproven, Permits, "the machine would be switched off by a device that has not passed a power test, so the pod does not count as protected", "a built-in agent usually proves its entry once the device answers; otherwise run ha-sidecar power test when the node is next drained; one node proves an entry with providerID"},
	{MayNotStop, Refuses, "the pod may stay: a process that writes to Ceph cannot be killed while the path is lost, and no network fence could free this pod", "set up the network fence for all Ceph volumes of the node, in one installation of ha-sidecar; see docs/setup/ceph.md"},
	{FencedIfAllFail, Permits, "a process that writes to Ceph cannot be killed while the path is lost, so the network fence follows the eviction; the pod may stay unless all Ceph volumes of its node are found to fail, and all their pods can be evicted", ""},
	{MountsNowhere, Refuses, "the volume has failed to mount on two nodes, so no further node is tried", "read the pod's FailedMount events, and check the volume's filesystem, its mount options and the storage system"},
	{MountNotMoved, Refuses, "the pod cannot mount, but it shares a volume with a pod that has started on its node, it tolerates the hold, or two attempts have not moved it", "read the pod's FailedMount events; if its node is at fault, drain the node"},
	{CannotStop, Refuses, "the pod has not stopped in time, and no fence is available on a Ready node", fenceVolume},
	{"StopStuck", Permits, "the pod has not stopped in time, so it is fenced", ""},
	{UnsafeVolume, Refuses, "the pod can write to volumes that cannot be fenced", "mount them read-only, or annotate the pod ha-sidecar.io/allow-unsafe-volumes=true"},
	{"UnsafeVolumesAllowed", Permits, "the pod is annotated to move despite volumes that cannot be fenced", ""},
	{NoUser, Reports, "the volume's pods are gone, and no fence is available", ""},
	{NotDetached, Reports, "the volume's pods are gone, but the node has not unmounted it", "drain and then reboot the node, or declare a fence that works on it"},

	// What a move depends on.
	{WebhookOnOneNode, Refuses, "an admission webhook that the move needs fails closed, and runs only on the pod's node", "run two replicas of the webhook on different nodes, or set its failurePolicy to Ignore"},
	{WebhookDown, Refuses, "an admission webhook that the move needs fails closed, and has no ready pod", "start a pod of the webhook on a working node, or set its failurePolicy to Ignore"},
	{DetachNeedsHost, Refuses, "the platform detaches no disk from a VM whose host has lost power", "turn on the hypervisor's own HA"},
	{AttacherOnOneNode, Refuses, "the driver's attacher runs only on the pod's node", "run two replicas of the driver's controller on different nodes, with leader election"},
	{AttacherDown, Refuses, "the driver's attacher has no ready pod", "start the driver's controller on a working node"},
	{AttacherLeaseLong, Permits, "the attacher leads from the pod's node, and its standby would wait for more than a minute", "shorten the lease to about 15s, and its renew deadline with it, in the driver's chart or operator; for ha-sidecar, set leaderElection.leaseDuration in the chart; with Rook 1.18 or 1.19, accept the long lease"},
	{OperatorOnOneNode, Refuses, "only an operator recreates the pod, and that operator seems to run only on the pod's node", "run two replicas of the operator on different nodes"},
	{AddonsDown, Refuses, "the network fence needs the controller and the sidecar of csi-addons, and one of them does not run", "install kubernetes-csi-addons, and enable its sidecar in the driver: with Rook 1.20 or later, set deployCsiAddons in the Driver; with Rook 1.18 or 1.19, set CSI_ENABLE_CSIADDONS in the ConfigMap rook-ceph-operator-config, and never patch a Driver"},
	{AddonsOnOneNode, Refuses, "the controller or the sidecar of csi-addons runs only on the pod's node", "run two replicas on different nodes"},
	{AddonsLeaseLong, Permits, "csi-addons leads from the pod's node, and its standby would wait for more than a minute", "shorten the lease to about 15s, and its renew deadline with it: with Rook 1.20 or later, set leaderElection in the Driver; with Rook 1.18 or 1.19, accept the long lease, because Rook undoes any patch of a Driver"},
	{OneReplica, Refuses, "ha-sidecar runs only on the pod's node", "run two replicas on different nodes (replicas in the chart)"},
	{MissingPermission, Refuses, "ha-sidecar lacks a right that the move needs", "upgrade the chart, or copy the roles from deploy/kubernetes"},

	// Objects that are missing or disagree.
	{"CSIDriverMissing", Refuses, "there is no CSIDriver object, so it is not known whether volumes are attached or a pause is set", "create it"},
	{"ClaimMismatch", Refuses, "a PersistentVolume and its claim do not refer to each other", "bind them again"},
	{"AmbiguousHandle", Refuses, "several PersistentVolumes share one handle, so a fence cannot distinguish them", "keep one of them"},

	// The limits.
	{"AlreadyGranted", Permits, "the move has passed the limits before", ""},

	// A move that is under way.
	{DisruptionBudget, Refuses, "a disruption budget does not allow the eviction", "set --override-pdb (failover.overridePDB in the chart); or, unless an operator owns it, relax the budget or give it unhealthyPodEvictionPolicy: AlwaysAllow"},
	{SeveralBudgets, Refuses, "more than one disruption budget selects the pod, which eviction does not support", "keep one of them, or set --override-pdb (failover.overridePDB in the chart)"},
	{"EvictionWebhook", Refuses, "an admission webhook or policy denies the eviction", "let its operator move the pod, or set --override-pdb and --override-eviction-webhooks (failover.overridePDB and failover.overrideEvictionWebhooks in the chart)"},
	{"EvictionForbidden", Refuses, "the eviction is forbidden", "grant ha-sidecar create on pods/eviction"},
	{NotStopped, Refuses, "the pod was evicted and did not stop in time, and it cannot be fenced", "check the kubelet of its node"},
	{Finalizers, Refuses, "the pod's finalizers block its deletion", "check the controllers that own them"},
	{"NotUsingVolume", Refuses, "the pod does not use a volume that is to be moved", ""},
	{"PodReplaced", Refuses, "the pod replaced the one whose volume failed, and is moved only if the failure is reported again", ""},
	{"SeveralAttachments", Refuses, "the volume is attached to several nodes, and the signal does not say which one fails", "name the node in the signal"},
	{ProofLost, Refuses, "a VolumeAttachment vanished during the fence, which does not prove that the node has lost the volume", "if the node responds, delete the pod"},
	{"NotKeptOff", Refuses, "a pod on the fenced node still wants the volume, and only the old VolumeAttachment keeps it from being attached there", "install the chart's policy keep-off, or remove that pod"},
	{"UnreadableRecord", Refuses, "the fence record cannot be read or belongs to another attachment", "remove the annotation once you know that the node does not use the volume"},

	// The hold.
	{UnreadableHold, Refuses, "the annotation that holds the node cannot be read", "annotate the node ha-sidecar.io/unfence once it is clean"},
	{"HoldLost", Refuses, "the taint or the annotation that holds the node keeps being removed", "find the controller or webhook that removes it"},
}...)

var rowsByReason = func() map[Reason]Row {
	byReason := map[Reason]Row{}
	for _, row := range rows {
		byReason[row.Reason] = row
	}
	return byReason
}()

// Row returns the reason's row. That of an unknown reason refuses.
func (r Reason) Row() Row {
	if row, ok := rowsByReason[r]; ok {
		return row
	}
	return Row{Reason: r, Effect: Refuses, Meaning: string(r)}
}

// Explain returns the detail, or else the reason's meaning, followed by the remedy. It is for a caller that knows too
// little of the node to advise declaring it off.
func (r Reason) Explain(detail string) string {
	f := Finding{Reason: r, Detail: detail}
	if r.MayDeclareOff() {
		f.Remedy = Join("; ", r.Row().Remedy, "kubectl ha-sidecar status shows how to move the pod now")
	}
	return f.Message(Subject{})
}
