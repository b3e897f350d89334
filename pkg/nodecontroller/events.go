package nodecontroller

import "k8s.io/apimachinery/pkg/runtime"

// The reasons of events.
const (
	// ReasonNodeNotReady is on a Node that has stopped responding.
	ReasonNodeNotReady = "NodeNotReady"
	// ReasonNodeDeleted is on a Node whose instance the cloud no longer has.
	ReasonNodeDeleted = "NodeDeleted"
	// ReasonNodeFailed is on a pod that was evicted or deleted since its node failed.
	ReasonNodeFailed = "NodeFailed"
	// ReasonEvictionRefused is on a pod that a disruption budget keeps on its node.
	ReasonEvictionRefused = "EvictionRefused"
)

func (nc *NodeController) event(object runtime.Object, kind, reason, format string, args ...any) {
	if nc.recorder != nil {
		nc.recorder.Eventf(object, kind, reason, format, args...)
	}
}
