package attach

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// AnnotationHandle on a VolumeAttachment is the handle of the volume that it
// was published with. It is written with the intent, so that the volume can be
// unpublished though its PersistentVolume is gone or names another one.
const AnnotationHandle = "ha-sidecar.io/volume-handle"

// AnnotationDoubt on a VolumeAttachment tells a new leader that a call may be in
// flight which nothing else on it gives away. See LateCalls.
const AnnotationDoubt = "ha-sidecar.io/in-doubt"

// Values of AnnotationDoubt. A publish leaves the volume where the VolumeAttachment says
// it is; an unpublish may have taken it away.
const (
	doubtPublish   = "publish"
	doubtUnpublish = "unpublish"
)

// FinalizerName is the finalizer on VolumeAttachments and PersistentVolumes:
// external-attacher's, by its rule, so that either takes over from the other.
func FinalizerName(driver string) string { return "external-attacher/" + sanitize(driver) }

// sanitize makes a driver's name fit for a finalizer, as external-attacher does.
func sanitize(driver string) string {
	name := strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-':
			return r
		default:
			return '-'
		}
	}, driver)
	if strings.HasSuffix(name, "-") {
		name += "X"
	}
	return name
}

func without(finalizers []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(finalizers), func(f string) bool { return f == name })
}

// errNotLeader: the lease has run out. Nothing is written or called any more.
var errNotLeader = errors.New("no longer the leader")

type object = map[string]any

// mayAct is asked before each write and each CSI call.
func (c *Controller) mayAct() error {
	if !c.cfg.IsLeader() {
		return errNotLeader
	}
	return nil
}

// patchVA sends a merge patch of a VolumeAttachment, bound to its UID and, if
// exact, to the very version that the decision was made by; another one is a
// conflict. Lists are replaced whole by a merge patch, so that patches of
// finalizers must be exact. The answer goes to the ledger.
func (c *Controller) patchVA(ctx context.Context, va *storagev1.VolumeAttachment, exact bool, meta object, status object, subresources ...string) (*storagev1.VolumeAttachment, error) {
	if err := c.mayAct(); err != nil {
		return nil, err
	}
	if meta == nil {
		meta = object{}
	}
	meta["uid"] = va.UID
	if exact {
		meta["resourceVersion"] = va.ResourceVersion
	}
	patch := object{"metadata": meta}
	if status != nil {
		patch["status"] = status
	}
	body, err := json.Marshal(patch)
	if err != nil {
		return nil, fmt.Errorf("encoding patch: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	got, err := c.cfg.Client.StorageV1().VolumeAttachments().Patch(ctx, va.Name, types.MergePatchType, body, metav1.PatchOptions{FieldManager: fieldManager}, subresources...)
	if err != nil {
		return nil, err
	}
	c.ledger.observeWrite(got)
	return got, nil
}

// writeIntent puts finalizer, node ID and handle on the VolumeAttachment in one
// write. That it succeeds proves that the version decided by is the live one:
// not being deleted, not fenced.
func (c *Controller) writeIntent(ctx context.Context, va *storagev1.VolumeAttachment, nodeID string, handle volume.Handle) (*storagev1.VolumeAttachment, error) {
	meta := object{"annotations": object{volume.AnnotationNodeID: nodeID, AnnotationHandle: handle}}
	had := slices.Contains(va.Finalizers, c.finalizer)
	if !had {
		meta["finalizers"] = append(slices.Clone(va.Finalizers), c.finalizer)
	}
	c.ledger.setIntent(va.UID, true)
	got, err := c.patchVA(ctx, va, true, meta, nil)
	if err != nil {
		if !had && refusedWrite(err) {
			c.ledger.setIntent(va.UID, false)
			c.suspect(va) // whoever was faster
		}
		return nil, fmt.Errorf("writing finalizer and node ID: %w", err)
	}
	return got, nil
}

// doubt writes on a VolumeAttachment that its volume is about to be published again, or
// unpublished, though it stays: a new leader cannot tell otherwise that such a call may
// be in flight, see LateCalls.
func (c *Controller) doubt(ctx context.Context, va *storagev1.VolumeAttachment, about string) error {
	if was := va.Annotations[AnnotationDoubt]; was == about || was == doubtUnpublish {
		return nil
	}
	if _, err := c.patchVA(ctx, va, false, object{"annotations": object{AnnotationDoubt: about}}, nil); err != nil {
		return fmt.Errorf("writing that the attachment is in doubt: %w", err)
	}
	return nil
}

// settle takes the doubt back once the volume is attached and nothing is in flight.
func (c *Controller) settle(ctx context.Context, va *storagev1.VolumeAttachment, late Late) error {
	if !doubted(va) || late.Publish {
		return nil
	}
	if _, err := c.patchVA(ctx, va, false, object{"annotations": object{AnnotationDoubt: nil}}, nil); err != nil {
		return fmt.Errorf("the volume is attached, but taking back that this is in doubt failed: %w", err)
	}
	return nil
}

func doubted(va *storagev1.VolumeAttachment) bool {
	_, ok := va.Annotations[AnnotationDoubt]
	return ok
}

// doubtOf is what calls AnnotationDoubt tells of.
func doubtOf(va *storagev1.VolumeAttachment) Late {
	value, ok := va.Annotations[AnnotationDoubt]
	return Late{Publish: ok, Unpublish: ok && value != doubtPublish}
}

// refusedWrite reports whether an error proves that the write did not happen.
func refusedWrite(err error) bool {
	return errors.Is(err, errNotLeader) || apierrors.IsConflict(err) || apierrors.IsNotFound(err) ||
		apierrors.IsInvalid(err) || apierrors.IsForbidden(err) || apierrors.IsBadRequest(err)
}

func (c *Controller) hasIntent(va *storagev1.VolumeAttachment, nodeID string, handle volume.Handle) bool {
	return slices.Contains(va.Finalizers, c.finalizer) && va.Annotations[volume.AnnotationNodeID] == nodeID &&
		va.Annotations[AnnotationHandle] == string(handle)
}

// liveVA reads a VolumeAttachment from the API server, and is NotFound for
// another one of the same name.
func (c *Controller) liveVA(ctx context.Context, name string, uid types.UID) (*storagev1.VolumeAttachment, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	va, err := c.cfg.Client.StorageV1().VolumeAttachments().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("reading VolumeAttachment: %w", err)
	}
	if va.UID != uid {
		return nil, apierrors.NewNotFound(storagev1.Resource("volumeattachments"), name)
	}
	c.ledger.observeWrite(va)
	return va, nil
}

// liveHold reads from the API server whether the node's hold names the volume.
// Once a former leader can write no more, what was read is known of the node.
func (c *Controller) liveHold(ctx context.Context, k volume.Key) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	began := c.cfg.Clock.Now()
	node, err := c.cfg.Client.CoreV1().Nodes().Get(ctx, k.Node, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("reading Node %s: %w", k.Node, err)
	}
	if _, held := node.Annotations[volume.HoldKey(c.cfg.DriverName)]; !held {
		c.ledger.noHold(k.Node, began)
	}
	return heldOn(node, c.cfg.DriverName, k.Handle), nil
}

// isNotFoundVA reports whether the error says that the VolumeAttachment is gone.
func isNotFoundVA(err error) bool {
	var st apierrors.APIStatus
	if !errors.As(err, &st) || !apierrors.IsNotFound(err) {
		return false
	}
	d := st.Status().Details
	return d != nil && d.Kind == storagev1.Resource("volumeattachments").Resource
}
