package hacontroller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file stops the pods whose ReplicaSet would answer an eviction with a second writer (ADR 76).

// stopsFirst reports whether a pod gets a deadline in place of an eviction. One that still waits for its mounts writes
// nothing, and its kubelet would see the deadline only minutes later.
func (op *operation) stopsFirst(pod *v1.Pod) bool {
	isListed := slices.ContainsFunc(op.targets, func(t volume.Target) bool { return slices.Contains(t.StopFirstUIDs, pod.UID) })
	return isListed && !move.WaitsForMounts(pod)
}

func (hac *HAController) setStopDeadline(ctx context.Context, pod *v1.Pod) error {
	return hac.write(ctx, func(ctx context.Context) error {
		if _, err := kube.MergePatch(ctx, hac.client.CoreV1().Pods(pod.Namespace), pod.Name, move.StopPatch(pod)); err != nil {
			return fmt.Errorf("setting activeDeadlineSeconds: %w", err)
		}
		return nil
	})
}

// timeToStop is how long a pod may take from the request until it counts as stuck. A deadline cannot shorten the grace
// period, as an eviction does.
func (hac *HAController) timeToStop(op *operation, pod *v1.Pod) time.Duration {
	if !op.stopsFirst(pod) {
		return hac.evictDeadline
	}
	return hac.evictDeadline + max(graceOf(pod)-hac.evictGraceMax, 0)
}

func isStoppingFirst(pod *v1.Pod) bool { return move.HasStopDeadline(pod) && !kube.Finished(pod) }

// indexStoppedPod selects a pod only once it has failed. Before that, its deletion would start the successor beside it.
func indexStoppedPod(pod *v1.Pod) []string {
	if move.HasStopDeadline(pod) && kube.Finished(pod) {
		return []string{pod.Spec.NodeName}
	}
	return nil
}

// removeStoppedPods deletes the pods of a node's moves that have ended at their deadline. Kubernetes would keep them, and
// with them their claims, until the cluster has 12,500 such pods.
func (hac *HAController) removeStoppedPods(ctx context.Context, node string) error {
	var errs []error
	for _, pod := range hac.caches.stoppedPods(node) {
		if pod.DeletionTimestamp != nil || !hac.isBeingMoved(pod) {
			continue
		}

		err := hac.write(ctx, func(ctx context.Context) error {
			return hac.client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(pod.UID))})
		})
		if err != nil && !apierrors.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("deleting pod %s, which has stopped: %w", move.PodName(pod), err))
		}
	}
	return errors.Join(errs...)
}

// isBeingMoved reports whether this leader has asked a pod to stop, or has waited for that.
func (hac *HAController) isBeingMoved(pod *v1.Pod) bool {
	hac.mu.Lock()
	all := slices.Collect(maps.Values(hac.progress))
	hac.mu.Unlock()

	return slices.ContainsFunc(all, func(p *progress) bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		_, isAsked := p.evictions[pod.UID]
		return isAsked
	})
}
