// Package statement is the format in which a sidecar states its mode and fence on its Lease, for ha-sidecar cluster
// and ha-sidecar status.
package statement

import (
	"encoding/json"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

const (
	// Annotation has the statement, as JSON.
	Annotation = "ha-sidecar.io/statement"
	// Version is that of the stored format. Fields may be added within it. A reader ignores any other version.
	Version = 1
)

// These values give up what a sidecar has by default. All others, known or not, keep it.
const (
	// ModeOff: failover is off, or the sidecar lacks a controller that a move needs.
	ModeOff = "off"
	// NoFence: no fence is set, or the driver cannot serve it.
	NoFence = "none"
)

// Statement has the settings that are in effect. The zero value is a sidecar that states nothing, and may do all.
type Statement struct {
	Mode  string `json:"mode"`
	Fence string `json:"fence"`
}

// KeepsPods reports whether the pods of the sidecar's driver are left to it.
func (s Statement) KeepsPods() bool { return s.Mode != ModeOff }

// HasFence reports whether the sidecar gets time to fence before a machine is switched off.
func (s Statement) HasFence() bool { return s.KeepsPods() && s.Fence != NoFence }

// stored binds a statement to its author, because an older release that acquires the Lease leaves the annotation.
type stored struct {
	Version int    `json:"version"`
	Holder  string `json:"holder"`
	// Term is the Lease's leaseTransitions. Unlike the holder, it outlasts a clean stop.
	Term int32 `json:"term"`
	Statement
}

// Write puts the statement on a Lease, in the name of its holder.
func (s Statement) Write(lease *coordinationv1.Lease) {
	holder, term := tenure(lease)
	value, _ := json.Marshal(stored{Version: Version, Holder: holder, Term: term, Statement: s}) // strings and numbers do not fail
	metav1.SetMetaDataAnnotation(&lease.ObjectMeta, Annotation, string(value))
}

// Read returns the statement of a Lease's last holder, or zero if that has made none that can be read.
func Read(lease *coordinationv1.Lease) Statement {
	var s stored
	if err := json.Unmarshal([]byte(lease.Annotations[Annotation]), &s); err != nil || s.Version != Version {
		return Statement{}
	}
	holder, term := tenure(lease)
	heldByAnother := holder != "" && holder != s.Holder
	if heldByAnother || term != s.Term {
		return Statement{}
	}
	return s.Statement
}

func tenure(lease *coordinationv1.Lease) (holder string, term int32) {
	return ptr.Deref(lease.Spec.HolderIdentity, ""), ptr.Deref(lease.Spec.LeaseTransitions, 0)
}
