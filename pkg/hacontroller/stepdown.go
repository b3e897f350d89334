package hacontroller

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// A storage fence stops a pod's writes, but not its processes. If only the kubelet has failed, an old primary keeps
// its replicas connected until its operator tells it, through the API server, to step down. A force deletion revokes
// the token that the pod needs for that. So an operator's pod is Terminating for a short time first (ADR 62).

// timeToStepDown returns how much longer a fenced pod stays before it is force-deleted. The first call starts that time.
func (hac *HAController) timeToStepDown(l *live, op *operation, pod *v1.Pod) time.Duration {
	if move.OperatorGroup(pod) == "" || !move.HasStarted(pod) || !hac.mayRunWithoutKubelet(l, op) {
		return 0
	}

	since := cmp.Or(op.progress.steppingDownSince[pod.UID], hac.clock.Now())
	op.progress.steppingDownSince[pod.UID] = since
	return max(move.StepDownTime-hac.clock.Since(since), 0)
}

// mayRunWithoutKubelet reports whether the node's containers may still be on the network, with no kubelet to stop them.
func (hac *HAController) mayRunWithoutKubelet(l *live, op *operation) bool {
	silent := hac.silentNodes != nil && slices.Contains(hac.silentNodes(), op.node)
	return !silent && !l.responds() && hac.whyOff(op, l) == ""
}

// beginTermination deletes the pod with this UID gracefully, so that its operator sees it go while its token is valid.
func (hac *HAController) beginTermination(ctx context.Context, op *operation, pod *v1.Pod) error {
	if pod.DeletionTimestamp != nil {
		return nil
	}

	// Without the condition, the deletion would look like a scale-down, and status would end the pod's outage.
	// It is set only once, because each change of the pod causes another reconcile.
	if !kube.IsMarkedForDeletion(pod) {
		if _, err := hac.markDisrupted(ctx, op, pod, pod.Status.Phase); err != nil {
			return err
		}
	}

	err := hac.write(ctx, func(ctx context.Context) error {
		return hac.client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
			GracePeriodSeconds: new(int64(move.StepDownTime / time.Second)),
			Preconditions:      metav1.NewUIDPreconditions(string(pod.UID)),
		})
	})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("deleting pod %s gracefully: %w", move.PodName(pod), err)
	}
	return nil
}
