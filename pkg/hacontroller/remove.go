package hacontroller

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// removePods deletes the pods whose names may be freed. The node cannot write
// their volumes any more, so nothing is lost by not waiting for it.
func (hac *HAController) removePods(ctx context.Context, l *live, op *operation) error {
	op.progress.watchForEnd(op)
	hac.reached(ctx, op.progress, op.pvs, MilestoneFenced) // if the fence was waived
	note := hac.fencedNote(l, op)

	op.progress.removingSince = cmp.Or(op.progress.removingSince, hac.clock.Now())
	deletions := hac.deletionsOn(l, op)
	var steppingDown, due []*v1.Pod
	for _, pod := range op.pods {
		if move.IsForced(pod) {
			continue
		}

		// Kubernetes is deleting this pod by name. If the name were free by then, it would delete the successor.
		if wait := deletions.wait(pod); wait > 0 {
			klog.FromContext(ctx).V(2).Info("Waiting for Kubernetes' own deletion of a pod", "pod", klog.KObj(pod), "atMost", wait)
			op.next.wait = min(cmp.Or(op.next.wait, wait), wait)
			continue
		}

		if stepDown := hac.timeToStepDown(l, op, pod); stepDown > 0 {
			steppingDown = append(steppingDown, pod)
			op.next.wait = min(cmp.Or(op.next.wait, stepDown), stepDown)
			continue
		}

		due = append(due, pod)
	}

	op.outdated = len(due) > 0
	gracefulErr := forEach(ctx, hac.metrics, steppingDown, func(pod *v1.Pod) error { return hac.beginTermination(ctx, op, pod) })
	forcedErr := forEach(ctx, hac.metrics, due, func(pod *v1.Pod) error {
		deleted, err := hac.removePod(ctx, l, op, pod, note)
		if deleted {
			hac.reached(ctx, op.progress, op.pvs, MilestonePodDeleted)
		}
		return err
	})
	return errors.Join(gracefulErr, forcedErr)
}

// removePod marks a pod Failed and deletes it.
func (hac *HAController) removePod(ctx context.Context, l *live, op *operation, pod *v1.Pod, note string) (deleted bool, err error) {
	if isCollected(l.node) && move.MayShareName(pod) {
		// The garbage collector would delete a Failed pod by name. The version proves that it has not marked this one.
		return hac.forceDelete(ctx, pod, &pod.ResourceVersion, note)
	}

	marked, err := hac.markDisrupted(ctx, op, pod, v1.PodFailed)
	if err != nil {
		return false, err
	}

	deleted, err = hac.forceDelete(ctx, pod, nil, note)
	alreadyGone := !deleted && err == nil
	if alreadyGone && marked {
		// A StatefulSet deletes a pod as soon as it is marked Failed, and may be faster.
		deleted = true
		hac.reportDeleted(pod, note)
	}
	return deleted, err
}

// markDisrupted reports the disruption to the owner of an unfinished pod. This is a courtesy: if the
// update is not permitted, the pod is still deleted.
func (hac *HAController) markDisrupted(ctx context.Context, op *operation, pod *v1.Pod, phase v1.PodPhase) (marked bool, err error) {
	if kube.Finished(pod) {
		return false, nil
	}

	err = hac.patchDisruption(ctx, pod, phase, op.describeFailure())
	switch {
	case err == nil:
		return true, nil
	case apierrors.IsNotFound(err):
		return false, nil
	case apierrors.IsForbidden(err), apierrors.IsInvalid(err):
		klog.FromContext(ctx).Error(err, "Failed to mark a pod as disrupted, deleting it anyway", "pod", klog.KObj(pod))
		return false, nil
	}
	return false, fmt.Errorf("marking pod %s as disrupted: %w", move.PodName(pod), err)
}

// patchDisruption sets the pod's phase and its DisruptionTarget condition, so that Jobs and other owners see a
// disruption and not a pod that vanished. The version is a precondition: the pod may have succeeded since it was read.
func (hac *HAController) patchDisruption(ctx context.Context, pod *v1.Pod, phase v1.PodPhase, message string) error {
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"uid": pod.UID, "resourceVersion": pod.ResourceVersion},
		"status": map[string]any{
			"phase": phase,
			"conditions": []v1.PodCondition{{
				Type:               v1.DisruptionTarget,
				Status:             v1.ConditionTrue,
				Reason:             DisruptionReason,
				Message:            message,
				LastTransitionTime: metav1.NewTime(hac.clock.Now()),
			}},
		},
	})
	if err != nil {
		return fmt.Errorf("encoding the status of pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	return hac.write(ctx, func(ctx context.Context) error {
		_, err := hac.client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType,
			patch, metav1.PatchOptions{}, "status")
		return err
	})
}

// forceDelete deletes the pod with this UID without a grace period. Its containers can no longer write
// to the volume, and note says why in the event. version is an optional precondition.
func (hac *HAController) forceDelete(ctx context.Context, pod *v1.Pod, version *string, note string) (deleted bool, err error) {
	err = hac.write(ctx, func(ctx context.Context) error {
		return hac.client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
			GracePeriodSeconds: new(int64),
			// Without the UID, this could delete a successor that has the same name.
			Preconditions: &metav1.Preconditions{UID: &pod.UID, ResourceVersion: version},
		})
	})
	switch {
	case apierrors.IsNotFound(err), apierrors.IsConflict(err) && strings.Contains(err.Error(), "UID in"): // or has been replaced
		return false, nil
	case err != nil:
		return false, fmt.Errorf("deleting pod %s: %w", move.PodName(pod), err)
	}
	hac.reportDeleted(pod, note)
	return true, nil
}

func (hac *HAController) reportDeleted(pod *v1.Pod, note string) {
	hac.event(pod, v1.EventTypeWarning, PodDeleteEventReason, "Deleted, since a volume that it uses fails on node %s%s", pod.Spec.NodeName, note)
}

// removeAttachments deletes the attachments back to back.
func (hac *HAController) removeAttachments(ctx context.Context, l *live, op *operation) error {
	op.outdated = true
	note := hac.fencedNote(l, op)
	hac.reached(ctx, op.progress, op.pvs, MilestoneFenced) // if the fence was waived, and there were no pods
	hac.reached(ctx, op.progress, op.pvs, MilestonePodsGone)

	var pause atomic.Int64
	err := forEach(ctx, hac.metrics, op.vas, func(va *storagev1.VolumeAttachment) error {
		if va.DeletionTimestamp != nil {
			wait, err := hac.unpin(ctx, l, op, va)
			pause.CompareAndSwap(0, int64(wait))
			return err
		}
		return hac.detach(ctx, va, note)
	})
	if err != nil {
		return err
	}

	op.next.wait = time.Duration(pause.Load())
	if op.next.wait > 0 {
		op.outdated = false
		return nil
	}

	hac.reached(ctx, op.progress, op.pvs, MilestoneVADeleted)
	return nil
}

// detach deletes the VolumeAttachment with this UID. Its finalizer keeps it until the volume is
// unpublished.
func (hac *HAController) detach(ctx context.Context, va *storagev1.VolumeAttachment, note string) error {
	err := hac.write(ctx, func(ctx context.Context) error {
		return hac.client.StorageV1().VolumeAttachments().Delete(ctx, va.Name, metav1.DeleteOptions{
			// Without the UID, this could detach a volume that has been attached again for a new pod.
			Preconditions: metav1.NewUIDPreconditions(string(va.UID)),
		})
	})
	switch {
	case apierrors.IsNotFound(err):
		return nil
	case err != nil: // a conflict: the one of this UID is gone, which the next read shows
		return fmt.Errorf("deleting VolumeAttachment %s: %w", va.Name, err)
	}
	hac.reportDetached(va, note)
	return nil
}

func (hac *HAController) reportDetached(va *storagev1.VolumeAttachment, note string) {
	hac.event(va, v1.EventTypeWarning, VADeleteEventReason, "Deleted, since volume %s fails on node %s%s", pvOf(va), va.Spec.NodeName, note)
}
