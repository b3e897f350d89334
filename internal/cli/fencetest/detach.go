package fencetest

import (
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
)

func (t *test) findAttachment(ctx context.Context, pv *v1.PersistentVolume) (*storagev1.VolumeAttachment, error) {
	all, err := t.client.StorageV1().VolumeAttachments().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("listing VolumeAttachments: %w", err)
	}
	for _, va := range all.Items {
		if ptr.Deref(va.Spec.Source.PersistentVolumeName, "") == pv.Name && va.Spec.NodeName == t.record.Node {
			return &va, nil
		}
	}
	return nil, errors.New("the volume has no VolumeAttachment, which every fence of a StorageClass needs")
}

// detach returns once the attacher has acknowledged. The finalizer then keeps Kubernetes from attaching again.
func (t *test) detach(ctx context.Context, va *storagev1.VolumeAttachment) error {
	if err := detachfence.Detach(ctx, t.client.StorageV1().VolumeAttachments(), va); err != nil {
		return fmt.Errorf("the volume cannot be fenced: %w", err)
	}
	return t.Await(ctx, "the attacher of "+va.Spec.Attacher+" to acknowledge the detach", func() error { return t.checkDetached(ctx, va) })
}

func (t *test) checkDetached(ctx context.Context, va *storagev1.VolumeAttachment) error {
	current, err := t.client.StorageV1().VolumeAttachments().Get(ctx, va.Name, metav1.GetOptions{})
	switch {
	case err != nil:
		return err
	case detachfence.Proves(current, va.UID):
		return nil
	case current.Status.DetachError != nil:
		return errors.New(current.Status.DetachError.Message)
	}
	return fmt.Errorf("VolumeAttachment %s is not detached", va.Name)
}

func (t *test) unpin(ctx context.Context) error {
	if t.record.Attachment == "" {
		return nil
	}
	attachments := t.client.StorageV1().VolumeAttachments()
	return t.Await(ctx, "VolumeAttachment "+t.record.Attachment+" to be released", func() error {
		va, err := attachments.Get(ctx, t.record.Attachment, metav1.GetOptions{})
		if err != nil || !slices.Contains(va.Finalizers, detachfence.Finalizer) {
			return ignoreNotFound(err)
		}
		return detachfence.Unpin(ctx, attachments, va)
	})
}
