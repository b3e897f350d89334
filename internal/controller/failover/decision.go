package failover

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Decision is the answer to one Snapshot.
type Decision struct {
	// Answers has one entry for each unhealthy volume and node, the earliest confirmed first.
	Answers []Answer `json:"answers"`
	Brake   Brake    `json:"brake"`
	// Look is the time at which to decide again even if nothing changes; zero for never.
	Look time.Time `json:"look,omitzero"`
	// Memory goes into the next Snapshot.
	Memory Memory `json:"-"`
}

// Brake is the status of the circuit breaker.
type Brake struct {
	Breaker
	State BreakerState `json:"state"`
	// Drivers are those whose circuit breakers are not closed. It is set only if one process serves several drivers
	// (Policy.Drivers). State is then that of the strictest.
	Drivers []string `json:"drivers,omitempty"`
	// Failing has the names of the failing nodes.
	Failing []string `json:"failing,omitempty"`
	// Excluded has the nodes that have failed earlier. They count neither as failing nor among the Carriers.
	Excluded []string `json:"excluded,omitempty"`
	// Carriers is the number of nodes with the driver.
	Carriers int `json:"carriers"`
	// Limit is how many may fail; -1 when the breaker is switched off.
	Limit int `json:"limit"`
}

// Answer is the decision about one volume on one node.
type Answer struct {
	Key volume.Key `json:"key"`
	// PV is empty unless exactly one PersistentVolume has the handle.
	PV string `json:"pv,omitempty"`
	// Action is the strongest action among the Reasons: report, then refuse, then wait, then move.
	Action Action `json:"action"`
	// Reasons are the arguments for and against, in the order of the rules.
	Reasons []Reason `json:"reasons"`
	// Closure has the objects that a move would affect.
	Closure Closure `json:"closure"`
	// Lead is true for the first answer about a closure. Several of its volumes may fail at once.
	Lead bool `json:"lead,omitempty"`
	// Look is when to check again; zero if only a change can alter the answer.
	Look time.Time `json:"look,omitzero"`
}

// Closure is the set of pods and volumes on one node that must move together.
type Closure struct {
	Node    string      `json:"node,omitempty"`
	Pods    []PodRef    `json:"pods,omitempty"`
	Volumes []VolumeRef `json:"volumes,omitempty"`
	// LostStorage is true if the node responds, but has lost all volumes that a network fence would cut off.
	LostStorage bool `json:"lostStorage,omitempty"`
	// NodeFailed is true if the node does not respond.
	NodeFailed bool `json:"nodeFailed,omitempty"`
	// NoFence is why the pods must not be deleted behind a fence, or empty.
	NoFence string `json:"noFence,omitempty"`
}

// PodRef names a pod.
type PodRef struct {
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	UID       types.UID `json:"uid"`
}

// VolumeRef names a volume of a closure and its attachment, if it has one.
type VolumeRef struct {
	PV            string        `json:"pv"`
	Handle        volume.Handle `json:"handle"`
	Attachment    string        `json:"attachment,omitempty"`
	AttachmentUID types.UID     `json:"attachmentUID,omitempty"`
	PodUIDs       []types.UID   `json:"podUIDs,omitempty"`
	// KeptOff is true if the volume has no attachment because the node's hold denies one, so the pods have never had it.
	KeptOff bool `json:"keptOff,omitempty"`
	// Staying are the pods that use the volume, cannot move, and keep no other pod from moving.
	Staying []StayingPod `json:"staying,omitempty"`
}

// StayingPod is a pod that stays while others leave its volume.
type StayingPod struct {
	PodRef
	Reason Reason `json:"reason"`
}

// Targets returns one target for each volume of the closure.
func (c Closure) Targets() []volume.Target {
	targets := make([]volume.Target, len(c.Volumes))
	for i, vol := range c.Volumes {
		targets[i] = volume.Target{
			PV: vol.PV, Node: c.Node, VolumeAttachmentUID: vol.AttachmentUID, PodUIDs: vol.PodUIDs, KeptOff: vol.KeptOff,
			NodeFailed: c.NodeFailed, LostStorage: c.LostStorage, NoFence: c.NoFence,
		}
		for _, pod := range vol.Staying {
			targets[i].StayingPodUIDs = append(targets[i].StayingPodUIDs, pod.UID)
		}
	}
	return targets
}

// Primary returns the deciding reason: the first one with the answer's action.
func (a Answer) Primary() Reason {
	for _, r := range a.Reasons {
		if r.Action == a.Action {
			return r
		}
	}
	return Reason{Action: a.Action}
}

// Against lists the reasons against a move.
func (a Answer) Against() []Reason {
	var against []Reason
	for _, r := range a.Reasons {
		if r.Action != ActionMove {
			against = append(against, r)
		}
	}
	return against
}

// Action is what to do about an unhealthy volume.
type Action string

const (
	// ActionMove has hacontroller move the pods, by sending it the PersistentVolume's name. In mode observe it only emits
	// an event.
	ActionMove Action = "move"
	// ActionWait postpones the move.
	ActionWait Action = "wait"
	// ActionRefuse blocks the move until a user fixes the cause.
	ActionRefuse Action = "refuse"
	// ActionReport only reports the failure, because a move would not help.
	ActionReport Action = "report"
)

// Reason is one argument for or against a move.
type Reason struct {
	Code Code `json:"code"`
	// Action is the action that this reason alone would cause.
	Action Action `json:"action"`
	// Message explains the reason to users, and what they can do.
	Message string `json:"message"`
	// Look is when the reason may expire; zero if only a change in the cluster can end it.
	Look time.Time `json:"look,omitzero"`
}

// Code names a kind of reason: CamelCase, stable, few enough for a metric's label. docs/reference/reasons.md explains
// them all.
type Code string

// Arguments for a move.
const (
	CodeConfirmedInaccessible Code = "ConfirmedInaccessible"
	CodeAlreadyGranted        Code = "AlreadyGranted"
	CodeUnsafeAllowed         Code = "UnsafeVolumesAllowed"
	CodeOwnerlessAllowed      Code = "OwnerlessAllowed"
	CodeStopStuck             Code = "StopStuck"
	CodeOutOfService          Code = "OutOfService"
	CodeUnchecked             Code = "DestinationUnchecked"
)

// Reasons to only report.
const (
	CodeEverywhere  Code = "InaccessibleEverywhere"
	CodeDataLoss    Code = "DataLoss"
	CodeDegraded    Code = "Degraded"
	CodeSuspect     Code = "Suspect"
	CodeNotAttached Code = "NotAttached"
	CodeNoUser           = Code(move.NoUser)
	CodeNotDetached      = Code(move.NotDetached)
	CodeModeOff     Code = "ModeOff"
)

// Reasons to wait.
const (
	CodeUnconfirmed            = Code(move.Unconfirmed)
	CodeStalled           Code = "Stalled"
	CodeNotSynced              = Code(move.CachesNotSynced)
	CodeNodeMissing       Code = "NodeMissing"
	CodeVolumeMissing     Code = "PersistentVolumeMissing"
	CodeClaimMissing      Code = "ClaimMissing"
	CodeNamespaceMissing  Code = "NamespaceMissing"
	CodeAttachmentMissing      = Code(move.AttachmentMissing)
	CodeInProgress             = Code(move.InProgress)
	CodeBeingStopped      Code = "PodBeingStopped"
	CodeDetaching         Code = "Detaching"
	CodeMaybeEverywhere   Code = "MaybeEverywhere"
	CodeHoldOff           Code = "HoldOff"
	CodeBreakerOpen       Code = "BreakerOpen"
	CodeHoldLimit         Code = "HoldLimit"
	CodeNodesHeld         Code = "NodesHeld"
	CodeLastNode          Code = "LastNodeForPod"
	CodeStormSuspected    Code = "StormSuspected"
	CodeBackoff           Code = "WorkloadBackoff"
	CodeRateLimited       Code = "RateLimited"
	CodeAwaitingReconnect      = Code(move.AwaitingReconnect)
	CodeMaintenance            = Code(move.Maintenance)
	CodeNodeOverdue       Code = "NodeOverdue"
	CodePowerOff               = Code(move.PowerOff)
	CodeSidecarFirst           = Code(move.SidecarFirst)
)

// Reasons to refuse.
const (
	CodeAttachNotRequired Code = "AttachNotRequired"
	CodePaused                 = Code(move.Paused)
	CodeAmbiguousHandle   Code = "AmbiguousHandle"
	CodeClaimMismatch     Code = "ClaimMismatch"
	CodeVolumeUnusable    Code = "VolumeUnusable"
	CodeNoFence           Code = "NoFence"
	CodeOptedOut          Code = "OptedOut"
	CodeScopeInvalid      Code = "ScopeInvalid"
	CodeDaemonSet         Code = "DaemonSetPod"
	CodeMirror            Code = "MirrorPod"
	CodeOwnerless         Code = "OwnerlessPod"
	CodeCannotStop        Code = "PodCannotStop"
	CodeUnsafeVolume      Code = "UnsafeVolume"
	CodePodAffinity            = Code(move.RequiredPodAffinity)
	CodeNowhereToGo       Code = "NowhereToGo"
	CodeDriverMissing     Code = "CSIDriverMissing"
	CodeNotOptedIn        Code = "NotOptedIn"
	CodeSharedVolume           = Code(move.SharedVolume)
	CodeNoPowerFence           = Code(move.NoPowerFence)
	CodeUnorderedMounts   Code = "UnorderedMounts"
)
