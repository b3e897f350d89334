package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/kubernetes-csi/csi-lib-utils/accessmodes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

var errNoSecret = errors.New("the secret does not exist")

// secretRetryMax caps the backoff after errNoSecret, because Secrets are not watched.
const secretRetryMax = 30 * time.Second

func (c *Controller) facts(k volume.Key) facts {
	f := facts{shared: map[string]bool{}}
	for _, name := range c.ledger.sourcesOf(k) {
		pv, err := c.source(name)
		f.shared[name] = err == nil && pv.Spec.CSI != nil && pv.Spec.CSI.VolumeHandle == string(k.Handle) && !volume.Exclusive(pv)
	}
	f.nodeID, _ = c.nodeID(k.Node)
	if node, err := c.nodes.Get(k.Node); err == nil {
		f.held = heldOn(node, c.cfg.DriverName, k.Handle)
	}
	return f
}

// heldOn reports whether the Node's hold blocks the volume. An unreadable hold blocks all volumes.
func heldOn(node *v1.Node, driver string, h volume.Handle) bool {
	value, ok := node.Annotations[volume.HoldKey(driver)]
	if !ok {
		return false
	}
	rec, err := volume.ParseHoldRecord(value)
	return err != nil || slices.ContainsFunc(rec.Volumes, func(v volume.HeldVolume) bool { return v.Handle == h && v.Fenced })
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
	capability, err := volumeCapability(pv, c.cfg.DefaultFSType, caps.SingleNodeMultiWriter)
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

func volumeCapability(pv *v1.PersistentVolume, defaultFSType string, singleNodeMultiWriter bool) (*csi.VolumeCapability, error) {
	mode, err := accessmodes.ToCSIAccessMode(pv.Spec.AccessModes, singleNodeMultiWriter)
	if err != nil {
		return nil, fmt.Errorf("access modes of PersistentVolume %s: %w", pv.Name, err)
	}
	vc := &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode}}
	if pv.Spec.VolumeMode != nil && *pv.Spec.VolumeMode == v1.PersistentVolumeBlock {
		vc.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
		return vc, nil
	}
	fsType := cmp.Or(pv.Spec.CSI.FSType, defaultFSType)
	vc.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: fsType, MountFlags: pv.Spec.MountOptions}}
	return vc, nil
}

// secrets reads the volume's publish secret live, if it has one. The data is never cached or put in an error.
func (c *Controller) secrets(ctx context.Context, pv *v1.PersistentVolume) (map[string]string, error) {
	ref := pv.Spec.CSI.ControllerPublishSecretRef
	if ref == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	secret, err := c.cfg.Client.CoreV1().Secrets(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("%w: create %s/%s, the PersistentVolume's controllerPublishSecretRef", errNoSecret, ref.Namespace, ref.Name)
	case err != nil:
		return nil, fmt.Errorf("reading secret %s/%s for the driver: %w", ref.Namespace, ref.Name, err)
	}
	data := make(map[string]string, len(secret.Data))
	for k, v := range secret.Data {
		data[k] = string(v)
	}
	return data, nil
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
