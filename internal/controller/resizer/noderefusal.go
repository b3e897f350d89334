package resizer

import (
	"context"
	"fmt"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
)

// awaitNodeRetry returns nil unless a node has refused the expansion and it is too early for another attempt. While the
// claim is NodeResizeInfeasible, the kubelet mounts the volume at its old size. Each further attempt can fail a mount.
func (e *expander) awaitNodeRetry(ctx context.Context, b *binding, x *expansion, size resource.Quantity) error {
	if resizeStatus(b.claim) != v1.PersistentVolumeClaimNodeResizeInfeasible {
		return nil
	}

	refused := b.claim.Status.AllocatedResources.Storage()
	message := fmt.Sprintf("A node has refused to expand volume %s to %s", b.pv.Name, refused)
	if failure := findCondition(b.claim, v1.PersistentVolumeClaimNodeResizeError); failure != nil {
		message += ": " + text.Truncate(failure.Message, maxMessage)
	}

	// The node would probably refuse the same size again, so the next attempt is delayed once.
	if !x.delayed && refused.Equal(size) {
		x.delayed = true
		retry, result := e.retrySlowly(nil)
		e.cfg.Recorder.Eventf(b.claim, v1.EventTypeWarning, ReasonResizeFailed, "%s. Pods can use the volume at its old size.%s", message, retry)
		return result
	}

	// A pod that is starting mounts the volume first, because a new attempt could fail its mount.
	err := e.checkMounted(ctx, b.claim)
	if err != nil {
		e.cfg.Recorder.Eventf(b.claim, v1.EventTypeWarning, ReasonResizeFailed, "%s. The next attempt is delayed: %s.", message, describe(err))
	}
	return err
}

// checkMounted fails if a pod waits for the claim's volume. A refusal is too rare to justify a cache of all pods.
func (e *expander) checkMounted(ctx context.Context, claim *v1.PersistentVolumeClaim) error {
	ctx, cancel := context.WithTimeout(ctx, e.cfg.Timeout)
	defer cancel()
	pods, err := e.cfg.Client.CoreV1().Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing the pods of namespace %s: %w", claim.Namespace, err)
	}
	for _, pod := range pods.Items {
		if awaitsVolumes(&pod) && slices.Contains(slices.Collect(maps.Values(kube.ClaimNames(&pod))), claim.Name) {
			return fmt.Errorf("pod %s has to mount the volume first", pod.Name)
		}
	}
	return nil
}

// awaitsVolumes prefers the condition to the phase, which is also Pending while an init container fails on a full disk.
func awaitsVolumes(pod *v1.Pod) bool {
	if !usesVolumes(pod) || pod.DeletionTimestamp != nil {
		return false
	}
	for _, condition := range pod.Status.Conditions {
		if condition.Type == v1.PodReadyToStartContainers {
			return condition.Status != v1.ConditionTrue
		}
	}
	return pod.Status.Phase == v1.PodPending
}
