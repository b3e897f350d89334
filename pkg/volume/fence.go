package volume

import (
	"encoding/json"
	"fmt"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// FenceRecord is the value of AnnotationFenced: the whole plan of a fenced failover. It is written to
// every VolumeAttachment of the closure before the first ControllerUnpublishVolume. After that the
// failover cannot be canceled, and any leader can finish it from the record.
type FenceRecord struct {
	Node string `json:"node"`
	// BootID is node.status.nodeInfo.bootID when the record was written.
	BootID  string      `json:"bootID,omitempty"`
	Time    metav1.Time `json:"time"`
	Targets []Target    `json:"targets"`
	// Reason is the explanation used in the failover's events.
	Reason string `json:"reason,omitempty"`
	// Fences names the FenceOffer of each PersistentVolume that has one, in a process with several. Versions that do
	// not know the field have no such fence, and so take none for acknowledged.
	Fences map[string]string `json:"fences,omitempty"`
}

// Encode renders the record as the annotation's value.
func (r FenceRecord) Encode() (string, error) {
	return encode("fence record", r)
}

func encode(what string, record any) (string, error) {
	b, err := json.Marshal(record)
	if err != nil {
		return "", fmt.Errorf("encoding %s: %w", what, err)
	}
	return string(b), nil
}

// Fenced reports whether the VolumeAttachment has a fence record. Even an unreadable record forbids
// publishing.
func Fenced(va *storagev1.VolumeAttachment) bool {
	_, ok := va.Annotations[AnnotationFenced]
	return ok
}

// FenceRecordOf reads the record of a VolumeAttachment. ok is false if there is none, and err is set if
// it is unreadable.
func FenceRecordOf(va *storagev1.VolumeAttachment) (rec FenceRecord, ok bool, err error) {
	value, ok := va.Annotations[AnnotationFenced]
	if !ok {
		return FenceRecord{}, false, nil
	}
	if err := json.Unmarshal([]byte(value), &rec); err != nil {
		return FenceRecord{}, true, fmt.Errorf("reading annotation %s of VolumeAttachment %s: %w", AnnotationFenced, va.Name, err)
	}
	return rec, true, nil
}

// HoldRecord is the value of the Node annotation HoldKey(driver): since when
// the node is held, and for which volumes.
type HoldRecord struct {
	// Time is when the first of the volumes was held.
	Time metav1.Time `json:"time"`
	// BootID is the node's boot ID when the hold was last extended. A different ID later proves that the
	// old mounts are gone.
	BootID string `json:"bootID,omitempty"`
	// Volumes are the PersistentVolumes that the node is held for.
	Volumes []HeldVolume `json:"volumes"`
}

// HeldVolume is one volume of a HoldRecord.
type HeldVolume struct {
	PV     string `json:"pv"`
	Handle Handle `json:"handle"`
	// Fenced is true when the volume is, or is about to be, unpublished while the
	// node may still have it mounted: the node must be proven clean before it may
	// have the volume again.
	Fenced bool `json:"fenced,omitempty"`
	// Time is when the hold for this volume began. Older versions leave it zero, which means the record's
	// Time.
	Time metav1.Time `json:"time,omitzero"`
}

// HeldSince returns when the hold for v began.
func (r HoldRecord) HeldSince(v HeldVolume) metav1.Time {
	if v.Time.IsZero() {
		return r.Time
	}
	return v.Time
}

// Encode renders the record as the annotation's value.
func (r HoldRecord) Encode() (string, error) {
	return encode("hold record", r)
}

// ParseHoldRecord reads the value of a Node annotation HoldKey(driver).
func ParseHoldRecord(value string) (HoldRecord, error) {
	var rec HoldRecord
	if err := json.Unmarshal([]byte(value), &rec); err != nil {
		return HoldRecord{}, fmt.Errorf("reading hold record: %w", err)
	}
	return rec, nil
}

// Target is one volume of a closure and the pods that go with it. A closure is, on one failing node: the
// pods that use the failing volume and may move, all volumes of those pods, and so on.
type Target struct {
	// PV is the name of the PersistentVolume.
	PV string `json:"pv"`
	// Node is the name of the node that loses the volume.
	Node string `json:"node"`
	// VolumeAttachmentUID binds the target to one attachment: a re-created one
	// has the same name and another UID. It is empty if the driver has no attachments.
	VolumeAttachmentUID types.UID `json:"volumeAttachmentUID"`
	// PodUIDs are the pods on Node that use the volume and leave.
	PodUIDs []types.UID `json:"podUIDs,omitempty"`
	// KeptOff is true if the volume has no attachment because the hold denies one, so that the pods have never had it.
	KeptOff bool `json:"keptOff,omitempty"`

	// The fields below matter only until a FenceRecord is written, and are no part of it.

	// StayingPodUIDs are the pods on Node that use the volume, cannot move, and keep no other pod from moving.
	StayingPodUIDs []types.UID `json:"-"`
	// StopFirstUIDs are those of PodUIDs whose eviction would start a second writer. They get an activeDeadlineSeconds instead.
	StopFirstUIDs []types.UID `json:"-"`
	// NodeFailed is true if the move was decided for a node that does not respond. It is void once the node does.
	NodeFailed bool `json:"-"`
	// LostStorage is true if the node has lost all volumes that a fence of ScopeDriver would cut off. That fence may then
	// be used for pods that do not stop, although the node responds.
	LostStorage bool `json:"-"`
	// NoFence is why the pods must not be deleted behind a fence. They may still be evicted, or deleted from a
	// machine that is off.
	NoFence string `json:"-"`
}
