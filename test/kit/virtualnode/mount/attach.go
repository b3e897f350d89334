package mount

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Attachments are rechecked when the Node changes. Polling only covers a VolumeAttachment that lags behind
// the Node, and a missed Node event.
const (
	attachmentPoll = 50 * time.Millisecond
	attachmentMax  = time.Second
	nodePoll       = 5 * time.Second
)

// AttachmentName is the name of the VolumeAttachment that kube-controller-manager
// makes for a volume on a node.
func AttachmentName(driver string, handle volume.Handle, node string) string {
	return fmt.Sprintf("csi-%x", sha256.Sum256([]byte(string(handle)+driver+node)))
}

// awaitAttached waits until the Node and the VolumeAttachment both show the volume as attached, and
// returns the attachment metadata. The caller must have reported the volume as in use.
func (m *Manager) awaitAttached(ctx context.Context, req *request) (map[string]string, error) {
	deadline := m.cfg.Clock.NewTimer(m.cfg.AttachTimeout)
	defer deadline.Stop()
	unique := volume.UniqueName(req.driver.Name, req.handle())
	failures, last := 0, error(nil)
	for {
		node, changed := m.cfg.Watcher.Node()
		wait := nodePoll
		if node != nil && listsAttached(node, unique) {
			va, err := m.attachment(ctx, req, unique)
			if err == nil {
				return va.Status.AttachmentMetadata, nil
			}
			failures++
			last, wait = err, backoff.Exponential(attachmentPoll, attachmentMax, failures)
		}
		timer := m.cfg.Clock.NewTimer(wait)
		select {
		case <-changed:
			timer.Stop()
		case <-timer.C():
		case <-ctx.Done():
			timer.Stop()
			return nil, ctx.Err()
		case <-deadline.C():
			timer.Stop()
			return nil, attachTimeout(req, last)
		}
	}
}

func attachTimeout(req *request, last error) error {
	if last != nil {
		return fmt.Errorf("timed out waiting for volume %s to be attached: %w", req.pv.Name, last)
	}
	return fmt.Errorf("timed out waiting for volume %s to be attached", req.pv.Name)
}

// attachment reads Node and VolumeAttachment live. The watched Node may be
// older than our own report of the volume; only one that is newer proves that
// kube-controller-manager has to see the report before it detaches.
func (m *Manager) attachment(ctx context.Context, req *request, unique v1.UniqueVolumeName) (*storagev1.VolumeAttachment, error) {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.APITimeout)
	defer cancel()
	node, err := m.cfg.Client.CoreV1().Nodes().Get(ctx, m.cfg.NodeName, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("reading the node: %w", err)
	}
	if !listsAttached(node, unique) {
		return nil, fmt.Errorf("volume %s is not attached to the node any more", req.pv.Name)
	}
	name := AttachmentName(req.driver.Name, req.handle(), m.cfg.NodeName)
	va, err := m.cfg.Client.StorageV1().VolumeAttachments().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("reading the attachment of volume %s: %w", req.pv.Name, err)
	}
	switch {
	case va.DeletionTimestamp != nil:
		return nil, fmt.Errorf("the attachment of volume %s is being deleted", req.pv.Name)
	case !va.Status.Attached:
		return nil, fmt.Errorf("volume %s is not attached yet", req.pv.Name)
	}
	return va, nil
}

func listsAttached(node *v1.Node, unique v1.UniqueVolumeName) bool {
	return slices.ContainsFunc(node.Status.VolumesAttached, func(v v1.AttachedVolume) bool { return v.Name == unique })
}
