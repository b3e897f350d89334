package catalog

import (
	"cmp"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// What prepares a csi-attacher for the failure of its own node.
const (
	// ReconcileFlag keeps an attacher that was frozen from undoing a detach when it resumes.
	ReconcileFlag = "--reconcile-sync=87600h"
	// ReconcilePrice must follow each advice to set ReconcileFlag.
	ReconcilePrice = "but not if your platform drops a machine's disks when it boots: nothing would attach them again, and the pods would stay down"
	// PingVariables make client-go drop a dead connection after 4 s instead of 45 s.
	PingVariables = "HTTP2_READ_IDLE_TIMEOUT_SECONDS=2 and HTTP2_PING_TIMEOUT_SECONDS=2"
)

// ChartValues has the values of a driver's own Helm chart that prepare its attacher. A field is empty if there is none.
type ChartValues struct {
	// TwoReplicas and ReconcileFlag are written as for helm --set.
	TwoReplicas, ReconcileFlag string
	// TwoReplicasNote follows TwoReplicas in the advice, in brackets.
	TwoReplicasNote string
	// Affinity names the affinity of the controller's pod, if the chart does not keep two replicas on different nodes.
	Affinity string
	// Variables names the list of the attacher's environment variables.
	Variables string
}

// ChartReplicaAdvice says how the driver's chart runs two replicas on different nodes. It is empty if that is not known.
func (d Driver) ChartReplicaAdvice() string {
	if d.Chart.TwoReplicas == "" {
		return ""
	}

	advice := "set " + d.Chart.TwoReplicas
	if d.Chart.TwoReplicasNote != "" {
		advice += " (" + d.Chart.TwoReplicasNote + ")"
	}
	if d.Chart.Affinity != "" {
		advice += ", and " + d.antiAffinityAdvice()
	}
	return advice
}

func (d Driver) antiAffinityAdvice() string {
	advice := "keep the replicas on different nodes with a required podAntiAffinity"
	if d.Chart.Affinity != "" {
		advice += " in " + d.Chart.Affinity
	}
	return advice
}

// replicaAdvice says how an attacher that runs on one node gets a replica on another. It asks for a second replica only
// if there is none, because the user would otherwise set a value that is set already.
func (d Driver) replicaAdvice(a status.Attacher) string {
	switch {
	case len(a.Nodes) > 1:
		return d.antiAffinityAdvice()
	case a.UnreadyPods > 0:
		return "correct what keeps the controller's other pod from becoming ready, which kubectl describe pod shows"
	}
	return cmp.Or(d.ChartReplicaAdvice(), "run two replicas of its controller on different nodes, with leader election")
}

// AttacherAdvice says what to change in the driver's installation. It advises no change with kubectl, because a field
// that kubectl has changed makes the driver's next upgrade with Helm 4 fail.
func (d Driver) AttacherAdvice(a status.Attacher) string {
	var changes []string
	if a.NeedsReplica {
		changes = append(changes, d.replicaAdvice(a))
	}
	if d.Chart.Variables != "" {
		changes = append(changes, "add "+PingVariables+" to "+d.Chart.Variables)
	} else {
		changes = append(changes, "if you can, give it the variables "+PingVariables)
	}

	advice := "In the driver's own values or manifests, " + strings.Join(changes, "; ") + "."

	if a.MayUndoDetach {
		flag := "give the csi-attacher the argument " + ReconcileFlag
		if d.Chart.ReconcileFlag != "" {
			flag = "set " + d.Chart.ReconcileFlag
		}
		advice += " An attacher that freezes with its node could undo a fence, so set up the power fence, or run the driver's controller on nodes without stateful pods. " +
			"Failing both, " + flag + ", " + ReconcilePrice + "."
	}
	return advice + " docs/setup/detach.md#prepare-the-attacher has the costs."
}
