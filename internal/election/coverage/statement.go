package coverage

import (
	"encoding/json"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

const (
	// StatementAnnotation has the statement, as JSON.
	StatementAnnotation = "ha-sidecar.io/statement"
	// StatementVersion is that of the stored format. Fields may be added within it. A reader ignores any other version.
	StatementVersion = 1
)

// These values give up what a sidecar has by default. All others, known or not, keep it.
const (
	// ModeOff: failover is off, or the sidecar lacks a controller that a move needs.
	ModeOff = "off"
	// NoFence: no fence is set, or the driver cannot serve it.
	NoFence = "none"
)

// Statement has the settings that a sidecar states on its Lease, for ha-sidecar cluster and status. The zero value is a sidecar that states nothing, and may do all.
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
	StatementVersion int    `json:"version"`
	Holder           string `json:"holder"`
	// Term is the Lease's leaseTransitions. Unlike the holder, it outlasts a clean stop.
	Term int32 `json:"term"`
	Statement
}

// Write puts the statement on a Lease, in the name of its holder.
func (s Statement) Write(lease *coordinationv1.Lease) {
	holder, term := tenure(lease)
	value, _ := json.Marshal(stored{StatementVersion: StatementVersion, Holder: holder, Term: term, Statement: s}) // strings and numbers do not fail
	metav1.SetMetaDataAnnotation(&lease.ObjectMeta, StatementAnnotation, string(value))
}

// StatementOf returns the statement of a Lease's last holder, or zero if that has made none that can be read.
func StatementOf(lease *coordinationv1.Lease) Statement {
	var s stored
	if err := json.Unmarshal([]byte(lease.Annotations[StatementAnnotation]), &s); err != nil || s.StatementVersion != StatementVersion {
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
