package dependency

import (
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// fault is one way in which a service that moves need can let them down.
type fault struct {
	// problem is the code under which status lists it. It is empty if only the forecasts of pods show it.
	problem string
	// reason is what those forecasts say.
	reason move.Reason
	remedy string
}

var (
	webhookDown  = fault{status.WebhookDown, move.DependencyDown, "start a pod of the webhook on a working node, or set its failurePolicy to Ignore"}
	attacherDown = fault{status.AttacherDown, move.DependencyDown, "start the driver's controller on a working node"}
	addonsDown   = fault{
		status.AddonsDown, move.DependencyDown,
		"install kubernetes-csi-addons, and enable its sidecar in the driver: with Rook 1.20 or later, set deployCsiAddons in the Driver; with Rook 1.18 or 1.19, set CSI_ENABLE_CSIADDONS in the ConfigMap rook-ceph-operator-config, and never patch a Driver",
	}

	webhookOnOneNode  = fault{status.WebhookOnOneNode, move.DependencyOnOneNode, "run two replicas of the webhook on different nodes, or set its failurePolicy to Ignore"}
	attacherOnOneNode = fault{status.AttacherOnOneNode, move.DependencyOnOneNode, "run two replicas of the driver's controller on different nodes, with leader election"}
	operatorOnOneNode = fault{status.OperatorOnOneNode, move.DependencyOnOneNode, "run two replicas of the operator on different nodes"}
	addonsOnOneNode   = fault{status.AddonsOnOneNode, move.DependencyOnOneNode, "run two replicas on different nodes"}
	oneReplica        = fault{reason: move.DependencyOnOneNode, remedy: move.AddReplica}
	controlPlaneLost  = fault{reason: move.DependencyOnOneNode, remedy: "keep three working control-plane nodes, or keep stateful pods off this one"}
	detachNeedsHost   = fault{reason: move.DetachNeedsHost, remedy: move.DetachNeedsHost.Row().Remedy}

	attacherLeaseLong = fault{
		status.AttacherLeaseLong, move.DependencyLeaseLong,
		"shorten the lease to about 15s, and its renew deadline with it, in the driver's chart or operator; for ha-sidecar, set leaderElection.leaseDuration in the chart; with Rook 1.18 or 1.19, accept the long lease",
	}
	addonsLeaseLong = fault{
		status.AddonsLeaseLong, move.DependencyLeaseLong,
		"shorten the lease to about 15s, and its renew deadline with it: with Rook 1.20 or later, set leaderElection in the Driver; with Rook 1.18 or 1.19, accept the long lease, because Rook undoes any patch of a Driver",
	}
)
