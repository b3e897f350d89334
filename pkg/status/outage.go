package status

import "time"

// Outage is a covered pod that is down now for a cause outside its own program. After a failure of a node or a volume,
// it lasts until a successor is as well as the pod was, which usually means Ready.
type Outage struct {
	// Name is that of the pod which is down: the old one, or its successor once there is one.
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	// Claims are the names of its claims, which outlast the pod.
	Claims []string `json:"claims,omitempty"`
	// Node is where the failure is, and Since is when it began.
	Node    string    `json:"node"`
	Failure Failure   `json:"failure"`
	Since   time.Time `json:"since"`
	Step    Step      `json:"step"`
	// To is the node of the successor, once it has one.
	To string `json:"to,omitempty"`
	// Blocked is true if the move is refused, keeps failing, or has waited past its deadline, or if the outage pages.
	// The outage then has a Remedy.
	Blocked bool `json:"blocked,omitempty"`
	// Pages is true if the outage fires the critical alert: after 90 s if the pod is not going to be moved as things
	// stand, and otherwise after 5 minutes. Announced maintenance makes both 10 minutes.
	Pages bool `json:"pages,omitempty"`
	// Reason is the code of what the step waits for. Message explains it.
	Reason    string `json:"reason,omitempty"`
	Message   string `json:"message,omitempty"`
	LastError string `json:"lastError,omitempty"`
	// Next is what is expected next, or empty if nothing is. NextBy is zero unless the time of that is known.
	Next   string    `json:"next,omitempty"`
	NextBy time.Time `json:"nextBy,omitzero"`
	// Remedy is the way out of a blocked outage. Command is its one command, if there is one.
	Remedy  string `json:"remedy,omitempty"`
	Command string `json:"command,omitempty"`
}

// Wait is what a move, a hold or a fence of a node is waiting for.
type Wait struct {
	Node string `json:"node"`
	// Reason is a code of docs/reference/reasons.md. Message names the object that is waited for.
	Reason    string `json:"reason"`
	Message   string `json:"message"`
	LastError string `json:"lastError,omitempty"`
	Remedy    string `json:"remedy,omitempty"`
	// A wait that began at Since and outlasts its Deadline is the problem WaitOverdue.
	Since    time.Time `json:"since"`
	Deadline time.Time `json:"deadline,omitzero"`
}
