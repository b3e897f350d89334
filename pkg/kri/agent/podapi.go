package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/container"
)

// write patches the pod's status if it has changed since the last write.
func (w *worker) write(ctx context.Context, pod *v1.Pod, seen *container.PodStatus, stopped bool) error {
	status := podStatus(statusInput{
		pod: withWritten(pod, w.written), seen: seen, reason: w.loop.reasons, stopped: stopped, now: w.loop.cfg.Clock.Now(),
		gated: slices.ContainsFunc(pod.Spec.ReadinessGates, func(g v1.PodReadinessGate) bool { return !conditionTrue(&pod.Status, g.ConditionType) }),
	})
	w.loop.provider.RefreshPodStatus(pod, &status)
	if w.written == nil && hasStatus(pod, &status) {
		w.written = &status // an agent that restarts does not write every pod again
	}
	if w.written != nil && equality.Semantic.DeepEqual(*w.written, status) {
		return nil
	}
	if err := w.patchStatus(ctx, pod, &status); err != nil {
		return err
	}
	w.written = &status
	return nil
}

// hasStatus reports whether the pod already has status, ignoring other writers' conditions.
func hasStatus(pod *v1.Pod, status *v1.PodStatus) bool {
	stored := pod.Status
	stored.Conditions = slices.DeleteFunc(slices.Clone(stored.Conditions), func(c v1.PodCondition) bool {
		return !slices.ContainsFunc(status.Conditions, func(own v1.PodCondition) bool { return own.Type == c.Type })
	})
	return equality.Semantic.DeepEqual(&stored, status)
}

// withWritten overlays the last written status, because the cached pod may be stale. A terminal phase set
// by another writer is kept.
func withWritten(pod *v1.Pod, written *v1.PodStatus) *v1.Pod {
	if written == nil {
		return pod
	}
	out := *pod
	out.Status = *written
	if pod.Status.Phase == v1.PodFailed || pod.Status.Phase == v1.PodSucceeded {
		out.Status.Phase, out.Status.Reason, out.Status.Message = pod.Status.Phase, pod.Status.Reason, pod.Status.Message
	}
	return &out
}

// patchStatus includes the UID, so that it cannot hit a new pod with the same name. Conditions are merged
// by type, which preserves those of other writers.
func (w *worker) patchStatus(ctx context.Context, pod *v1.Pod, status *v1.PodStatus) error {
	// A merge keeps what a patch omits, so an empty reason or message has to be written.
	type condition struct {
		v1.PodCondition
		Reason  string `json:"reason"`
		Message string `json:"message"`
	}
	explicit := struct {
		*v1.PodStatus
		Conditions []condition `json:"conditions,omitempty"`
	}{PodStatus: status}
	for _, c := range status.Conditions {
		explicit.Conditions = append(explicit.Conditions, condition{c, c.Reason, c.Message})
	}
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"uid": pod.UID},
		"status":   explicit,
	})
	if err != nil {
		return fmt.Errorf("encoding the pod's status: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, w.loop.cfg.APITimeout)
	defer cancel()
	_, err = w.loop.cfg.Client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil // The pod was deleted or replaced, and the watch will report it.
	}
	if err != nil {
		return fmt.Errorf("writing the pod's status: %w", err)
	}
	return nil
}

// deleteObject ends the graceful deletion of a pod that has stopped.
func (w *worker) deleteObject(ctx context.Context, pod *v1.Pod) error {
	ctx, cancel := context.WithTimeout(ctx, w.loop.cfg.APITimeout)
	defer cancel()
	opts := metav1.NewDeleteOptions(0)
	opts.Preconditions = metav1.NewUIDPreconditions(string(pod.UID))
	err := w.loop.cfg.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, *opts)
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("deleting the stopped pod: %w", err)
	}
	return nil
}
