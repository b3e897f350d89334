// Package status has the types in which ha-sidecar describes itself: the Report that each process serves, and
// the Status that ha-sidecar status prints with -o json or yaml. Within an APIVersion, fields and values are
// only added.
package status

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// APIVersion is that of Report and Status.
	APIVersion = "status.ha-sidecar.io/v1"
	// Path serves the Report on the loopback interface. The query pod=NAMESPACE/NAME or node=NAME narrows it.
	Path = "/debug/v1/status"
)

// Report is what one process knows.
type Report struct {
	metav1.TypeMeta `json:",inline"`
	Instance        Instance `json:"instance"`
	Pods            []Pod    `json:"pods"`
}

// Status joins the reports of all installations in a cluster.
type Status struct {
	metav1.TypeMeta `json:",inline"`
	// Namespace is the one that Pods and Protection are about; empty for all.
	Namespace string `json:"namespace,omitempty"`
	// Down has the outages of all installations, the oldest first.
	Down []Outage `json:"down,omitempty"`
	// DownElsewhere counts the outages in the other namespaces.
	DownElsewhere int        `json:"downElsewhere,omitempty"`
	Instances     []Instance `json:"instances"`
	Protection    Protection `json:"protection"`
	// Elsewhere is the protection in the other namespaces.
	Elsewhere Protection `json:"elsewhere,omitzero"`
	Pods      []Pod      `json:"pods"`
	// Next is about all namespaces. It is zero once all pods are protected, and in the status of one object.
	Next Next `json:"next,omitzero"`
}

// Instance is one installation: the sidecar of a driver, or ha-sidecar cluster.
type Instance struct {
	// Name is the driver's, or "cluster".
	Name      string `json:"name"`
	Namespace string `json:"namespace,omitempty"`
	Lease     string `json:"lease,omitempty"`
	// Leader is the pod that holds the installation's Lease.
	Leader  string `json:"leader,omitempty"`
	Version string `json:"version,omitempty"`
	// Acting is true if it holds all its leases, and so runs its controllers.
	Acting bool   `json:"acting"`
	Mode   string `json:"mode,omitempty"`
	Fence  string `json:"fence,omitempty"`
	Scope  string `json:"scope,omitempty"`
	// NodeFailure is --node-failure, which says how soon a node counts as dead.
	NodeFailure string `json:"nodeFailure,omitempty"`
	// Controllers are those that run.
	Controllers []string `json:"controllers,omitempty"`
	// LeftToCluster is true in a Status for a sidecar that does no failover, while ha-sidecar cluster does.
	LeftToCluster bool `json:"leftToCluster,omitempty"`
	// SurveyedAt is when the outcomes of the pods were computed. It is zero if there are none yet.
	SurveyedAt time.Time `json:"surveyedAt,omitzero"`

	Breaker Breaker `json:"breaker,omitzero"`
	// Nodes are those that are not Ready, held or not monitored.
	Nodes   []Node   `json:"nodes,omitempty"`
	Moves   []Move   `json:"moves,omitempty"`
	Outages []Outage `json:"outages,omitempty"`
	// Waits are those of holds and fences.
	Waits []Wait `json:"waits,omitempty"`
	// PastMoves are the last move of each volume, newest first.
	PastMoves []PastMove `json:"pastMoves,omitempty"`
	Problems  []Problem  `json:"problems,omitempty"`

	Release   Release    `json:"release,omitzero"`
	Classes   []Class    `json:"classes,omitempty"`
	Attachers []Attacher `json:"attachers,omitempty"`
	// NeedRebootTest names the nodes whose power devices only a reboot can prove.
	NeedRebootTest []string `json:"needRebootTest,omitempty"`
}

// Breaker is the state of the circuit breaker.
type Breaker struct {
	// State is closed, open or half-open.
	State string `json:"state"`
	// Drivers are those whose moves it stops, in ha-sidecar cluster.
	Drivers []string `json:"drivers,omitempty"`
	Failing []string `json:"failing,omitempty"`
	// Excluded are further nodes that have failed earlier. They are neither among Failing nor among Nodes.
	Excluded []string `json:"excluded,omitempty"`
	// Nodes is the number of nodes with the driver.
	Nodes int `json:"nodes"`
	// Limit is how many nodes may fail; -1 for any number.
	Limit int `json:"limit"`
	// Until is when an open breaker allows a trial.
	Until time.Time `json:"until,omitzero"`
}

// The values of Breaker.State. A closed breaker allows all moves, an open one none, and a half-open one trials.
const (
	BreakerClosed   = "closed"
	BreakerOpen     = "open"
	BreakerHalfOpen = "half-open"
)

// Node is a node that needs attention.
type Node struct {
	Name string `json:"name"`
	// NotReadySince is zero while the node is Ready.
	NotReadySince time.Time `json:"notReadySince,omitzero"`
	// Hold says why pods are kept off the node, and what ends that.
	Hold      string    `json:"hold,omitempty"`
	HeldSince time.Time `json:"heldSince,omitzero"`
	// Unmonitored says why no node monitor checks its volumes.
	Unmonitored string `json:"unmonitored,omitempty"`
}
