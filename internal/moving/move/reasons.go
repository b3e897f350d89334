package move

// Reason names an argument for or against a move. It is a label of metrics, and so never changes.
type Reason string

// The reasons that this package gives. internal/controller/failover and pkg/hacontroller name the others.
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
	FenceLosesWrites  Reason = "FenceLosesWrites"
	LeftToKubernetes  Reason = "LeftToKubernetes"
)

// The waits of internal/controller/health for a volume to leave its node.
const (
	Unmounting       Reason = "Unmounting"
	NotReadyStopping Reason = "NotReadyStopping"
)

// The reasons that internal/moving/hold and internal/controller/networkfence give.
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

// The reasons about what a move depends on. Only ha-sidecar status shows them, most with a problem of the same name.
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
	ControlPlaneLost  Reason = "ControlPlaneLost"
	MissingPermission Reason = "MissingPermission"
)

// The reasons of the controllers that other packages act on.
const (
	Paused              Reason = "Paused"
	SharedVolume        Reason = "SharedVolume"
	RequiredPodAffinity Reason = "RequiredPodAffinity"
	MayNotStop          Reason = "MayNotStop"
	FencedIfAllFail     Reason = "FencedIfAllFail"
	MountFails          Reason = "MountFails"
	MountsNowhere       Reason = "MountsNowhere"
	MountNotMoved       Reason = "MountNotMoved"
	VolumeTerminating   Reason = "VolumeTerminating"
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

// The reasons that only an outage has.
const (
	StepHolding     Reason = "Holding"
	StepEvicting    Reason = "Evicting"
	StepFencing     Reason = "Fencing"
	StepDeleting    Reason = "Deleting"
	StepDetaching   Reason = "AwaitingDetach"
	StepStarting    Reason = "Starting"
	OnlyObserving   Reason = "OnlyObserving"
	NoAnswer        Reason = "NoAnswer"
	NoSuccessor     Reason = "NoSuccessor"
	Unscheduled     Reason = "Unscheduled"
	AwaitingNode    Reason = "AwaitingNode"
	AwaitingAttach  Reason = "AwaitingAttach"
	AwaitingKubelet Reason = "AwaitingKubelet"
	CannotStart     Reason = "CannotStart"
	NodeFlaps       Reason = "NodeFlaps"
	LocalVolume     Reason = "LocalVolume"
	SecondWriter    Reason = "SecondWriter"
)

// IsChosen reports whether a pod stays because its owner wants that.
func IsChosen(r Reason) bool { return r == OptedOut || r == NotOptedIn }
