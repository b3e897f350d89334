package nodestate

import (
	"encoding/json"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// PowerPhase is how far the power fence of a node has come.
type PowerPhase string

const (
	// PowerSwitchingOff means that an "off" may have been sent.
	PowerSwitchingOff PowerPhase = "SwitchingOff"
	// PowerOff means that the machine was verified to be off.
	PowerOff PowerPhase = "Off"
	// PowerOn means that the machine was switched on again, and its new boot has not reported yet.
	PowerOn PowerPhase = "On"
)

// PowerRecord is the value of volume.AnnotationPowerFence, in format version 1. A kubelet can write it too, so it alone
// does not show that the machine is off.
type PowerRecord struct {
	Phase PowerPhase `json:"phase"`
	// BootID is the boot that the fence ends.
	BootID string `json:"bootID"`
	// Time is when the record was written. It is for people, and makes each write a change.
	Time metav1.MicroTime `json:"time"`
	// RenewTime is that of the node's Lease once the machine was off.
	RenewTime metav1.MicroTime `json:"renewTime,omitzero"`
	// LastReport is the time of the kubelet's last status, if Ready was not Unknown yet when the machine was off.
	LastReport *metav1.Time `json:"lastReport,omitempty"`
	// StaysOff is true if the machine was found off, and so is not started.
	StaysOff bool `json:"staysOff,omitempty"`
	// Destroyed is true once the platform has reported that the machine can never run again.
	Destroyed bool `json:"destroyed,omitempty"`
}

// WasOff reports whether the machine was verified to be off, even if it is on again.
func (r PowerRecord) WasOff() bool { return r.Phase == PowerOff || r.Phase == PowerOn }

// PowerRecordOf returns a node's record. ok is false if it has none, or one that cannot be read whole.
func PowerRecordOf(node *v1.Node) (record PowerRecord, ok bool) {
	err := json.Unmarshal([]byte(node.Annotations[volume.AnnotationPowerFence]), &record)
	return record, err == nil
}
