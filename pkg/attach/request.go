package attach

import (
	"context"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// secretRetryMax caps the backoff after a missing secret, because Secrets are not watched.
const secretRetryMax = 30 * time.Second

// facts reads from the informers what a decision about the key needs. A PersistentVolume that is missing, or that
// now refers to another volume, counts as exclusive.
func (c *Controller) facts(k volume.Key) facts {
	f := facts{shared: map[string]bool{}}
	for _, name := range c.ledger.sourcesOf(k) {
		pv, err := c.source(name)
		f.shared[name] = err == nil && pv.Spec.CSI != nil && pv.Spec.CSI.VolumeHandle == string(k.Handle) && !volume.Exclusive(pv)
	}

	f.nodeID, _ = c.nodeID(k.Node)
	node, err := c.nodes.Get(k.Node)
	if err != nil { // a lister only fails with NotFound
		node = deletedNode(k.Node)
	}
	f.held = c.mayHaveFencedMounts(node)
	return f
}

// deletedNode stands for a Node that does not exist. Its machine keeps its fenced mounts, and its CSINode may outlive it.
func deletedNode(name string) *v1.Node { return &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}} }

// mayHaveFencedMounts reports whether a publish to a node could revive an old mount, or give a volume the LUN under one.
func (c *Controller) mayHaveFencedMounts(node *v1.Node) bool {
	awaitsHold := c.cfg.AwaitsHold != nil && c.cfg.AwaitsHold(node)
	return awaitsHold || hold.BlocksPublish(node, c.cfg.DriverName)
}

// nodeID is the ID that the driver's node plugin gave the node.
func (c *Controller) nodeID(node string) (string, error) {
	csiNode, err := c.csiNodes.Get(node)
	if err != nil { // a lister only fails with NotFound
		return "", fmt.Errorf("CSINode %s does not exist: the driver's node plugin is not registered there", node)
	}
	if id := c.nodeIDIn(csiNode); id != "" {
		return id, nil
	}
	return "", fmt.Errorf("CSINode %s has no node ID for driver %s: its node plugin is not registered there", node, c.cfg.DriverName)
}

func (c *Controller) publishRequest(ctx context.Context, pv *v1.PersistentVolume, nodeID string) (*csi.ControllerPublishVolumeRequest, error) {
	caps := c.cfg.Capabilities()
	capability, err := csirequest.CapabilityOf(pv, c.cfg.DefaultFSType, caps.SingleNodeMultiWriter)
	if err != nil {
		return nil, err
	}

	secrets, err := c.secrets(ctx, pv)
	if err != nil {
		return nil, err
	}

	return &csi.ControllerPublishVolumeRequest{
		VolumeId:         pv.Spec.CSI.VolumeHandle,
		NodeId:           nodeID,
		VolumeCapability: capability,
		Readonly:         pv.Spec.CSI.ReadOnly && caps.PublishReadOnly,
		VolumeContext:    pv.Spec.CSI.VolumeAttributes,
		Secrets:          secrets,
	}, nil
}

func (c *Controller) secrets(ctx context.Context, pv *v1.PersistentVolume) (map[string]string, error) {
	secrets, err := csirequest.ReadSecret(ctx, c.cfg.Client, c.cfg.Timeout, pv.Spec.CSI.ControllerPublishSecretRef)
	if err != nil {
		return nil, fmt.Errorf("the PersistentVolume's controllerPublishSecretRef: %w", err)
	}
	return secrets, nil
}

func (c *Controller) nodeIDIn(n *storagev1.CSINode) string {
	if n == nil {
		return ""
	}
	for i := range n.Spec.Drivers {
		if n.Spec.Drivers[i].Name == c.cfg.DriverName {
			return n.Spec.Drivers[i].NodeID
		}
	}
	return ""
}
