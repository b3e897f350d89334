package hacontroller

import (
	"context"
	"fmt"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// record writes the fence record on every attachment of the closure that has none. From then on the move cannot be
// abandoned, and a new leader finishes it.
func (hac *HAController) record(ctx context.Context, l *live, op *operation) error {
	rec := op.record
	if rec == nil {
		rec = &volume.FenceRecord{
			Node: op.node, Time: metav1.NewTime(hac.clock.Now()), Targets: op.targets, Reason: op.describeFailure(), Fences: op.fenceNames(),
		}
		if l.node != nil {
			rec.BootID = l.node.Status.NodeInfo.BootID
		}
	}
	value, err := rec.Encode()
	if err != nil {
		return err
	}

	op.record = rec
	op.outdated = true
	op.progress.watchForEnd(op)

	err = forEach(ctx, hac.metrics, op.vas, func(va *storagev1.VolumeAttachment) error {
		if volume.Fenced(va) {
			return nil
		}

		// The finalizer of a PinningFencer goes into the same write as the record. That fence deletes the VolumeAttachment
		// while the pods exist, and without the finalizer Kubernetes would attach the volume to the same node again.
		updated, err := hac.recordVA(ctx, va, value, op.finalizersWithPin(va))
		if err != nil {
			return fmt.Errorf("writing the fence record on VolumeAttachment %s: %w", va.Name, err)
		}
		l.putVA(updated)
		return nil
	})
	if err != nil {
		return err
	}

	hac.reached(ctx, op.progress, op.pvs, MilestoneRecorded)
	return nil
}

// recordVA writes the fence record on exactly the VolumeAttachment that was
// read: another UID or a newer version is a conflict.
func (hac *HAController) recordVA(ctx context.Context, va *storagev1.VolumeAttachment, value string, finalizers []string) (*storagev1.VolumeAttachment, error) {
	metadata := map[string]any{
		"uid":             va.UID,
		"resourceVersion": va.ResourceVersion,
		"annotations":     map[string]string{volume.AnnotationFenced: value},
	}
	if finalizers != nil {
		metadata["finalizers"] = finalizers
	}

	var updated *storagev1.VolumeAttachment
	err := hac.write(ctx, func(ctx context.Context) error {
		var err error
		updated, err = kube.MergePatch(ctx, hac.client.StorageV1().VolumeAttachments(), va.Name, map[string]any{"metadata": metadata})
		return err
	})
	return updated, err
}
