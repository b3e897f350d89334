package attach

import (
	"cmp"
	"context"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The reasons of CSI 1.14 for an unpublish. A driver may skip its precautions for all but reasonMayStillWrite.
const (
	reasonUnmounted     = csi.ControllerUnpublishVolumeRequest_NODE_CLEANUP_SUCCEEDED
	reasonMayStillWrite = csi.ControllerUnpublishVolumeRequest_NODE_CLEANUP_TIMEOUT
	reasonMachineIsOff  = csi.ControllerUnpublishVolumeRequest_NODE_OUT_OF_SERVICE
)

// reasonToUnpublish returns what is known about the node's use of the volume. nodeID is the ID in the request.
func (c *Controller) reasonToUnpublish(ctx context.Context, s step, nodeID string) csi.ControllerUnpublishVolumeRequest_Reason {
	cached, _ := c.nodes.Get(s.key.Node) // nil if it is missing
	reason := c.reasonShownBy(cached, s, nodeID)

	// A fence must not wait for a read, which could only make its reason less cautious.
	isCautiousFence := s.fenced && reason == reasonMayStillWrite
	if cached == nil || reason == reasonUnmounted || isCautiousFence {
		return reason
	}

	// The cache may lack the kubelet's report of the unmount. Or it may show a node as off whose kubelet has reported again.
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	live, err := c.cfg.Client.CoreV1().Nodes().Get(ctx, s.key.Node, metav1.GetOptions{})
	if err != nil {
		klog.FromContext(ctx).V(4).Info("Unpublishing as if the node still used the volume, because its Node cannot be read", "node", s.key.Node, "err", err)
		return reasonMayStillWrite
	}
	return c.reasonShownBy(live, s, nodeID)
}

// reasonShownBy derives the reason from a Node, which is nil if it was deleted.
func (c *Controller) reasonShownBy(node *v1.Node, s step, nodeID string) csi.ControllerUnpublishVolumeRequest_Reason {
	// A deleted Node says nothing about its machine, and neither does a new Node of the same name. Only the
	// VolumeAttachment shows that a Node is not new.
	va := cmp.Or(s.va, s.ofFence)
	if node == nil || va == nil {
		return reasonMayStillWrite
	}
	hasOtherID := s.facts.nodeID != "" && s.facts.nodeID != nodeID
	isNewer := node.CreationTimestamp.After(va.CreationTimestamp.Time)
	if hasOtherID || isNewer {
		return reasonMayStillWrite
	}

	// We take a fenced volume out of volumesInUse ourselves, while its mount is still there.
	isFenced := s.fenced || hold.BlocksPublish(node, c.cfg.DriverName)
	if !isFenced && !kube.VolumeInUse(node, volume.UniqueName(c.cfg.DriverName, s.key.Handle)) {
		return reasonUnmounted
	}

	// A kubelet that still reports shows that the machine runs, whatever a taint says.
	if state := nodestate.Reported(node); state.Off != "" && state.Unknown() {
		return reasonMachineIsOff
	}
	return reasonMayStillWrite
}
