package status

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// History is what kubectl ha-sidecar history prints with -o json or yaml.
type History struct {
	metav1.TypeMeta `json:",inline"`
	// Outages are sorted, the oldest first.
	Outages []PastOutage `json:"outages"`
	// Elsewhere counts the outages that would be listed too in the other namespaces.
	Elsewhere int `json:"elsewhere,omitempty"`
}

// PastOutage is a time in which a pod was down, whether or not it was moved. The pods of one node that share a claim
// have one together. It is stored in this form, as format version 1.
type PastOutage struct {
	Namespace string `json:"namespace"`
	// Pod is the one that failed. It is empty if only its move is known, and that has not recorded the name.
	Pod string `json:"pod,omitempty"`
	// Successor is set if the pod was replaced by one of another name.
	Successor string `json:"successor,omitempty"`
	// Claims are the names of the first few.
	Claims  []string `json:"claims,omitempty"`
	Failure Failure  `json:"failure"`
	// From is the node of the failure, and To that of the successor. Either may be empty.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
	// Way is empty if ha-sidecar has not moved the pod.
	Way Way `json:"way,omitempty"`
	// Reason is the code of what last blocked the move, and Message explains it. Both are empty if nothing did.
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`

	Failed time.Time `json:"failed"`
	// Confirmed, Began and Fenced are those of the PastMove. They are zero without a move.
	Confirmed time.Time `json:"confirmed,omitzero"`
	Began     time.Time `json:"began,omitzero"`
	Fenced    time.Time `json:"fenced,omitzero"`
	// Ended is when the pod or its successor was back, or was no longer wanted. It is zero while the pod is down.
	Ended time.Time `json:"ended,omitzero"`
}

// Drill is what kubectl ha-sidecar drill --run prints with -o json or yaml.
type Drill struct {
	metav1.TypeMeta `json:",inline"`
	Verdict         Verdict `json:"verdict"`
	// Why explains the verdict in one sentence.
	Why   string `json:"why"`
	Class string `json:"class"`
	// From is the node that was to be cut, and To that of the successor, if there was one.
	From string `json:"from"`
	To   string `json:"to,omitempty"`
	// Synced is the number of the last write that the old pod was seen to sync. Found is that of the last one which its
	// successor has found on the volume.
	Synced int64 `json:"synced"`
	Found  int64 `json:"found,omitempty"`
	// Move has the times. It is zero unless ha-sidecar has moved the pod.
	Move PastMove `json:"move,omitzero"`
}

// Verdict is the result of a drill.
type Verdict string

// The verdicts.
const (
	DrillPassed       Verdict = "PASSED"
	DrillFailed       Verdict = "FAILED"
	DrillInconclusive Verdict = "INCONCLUSIVE"
)
