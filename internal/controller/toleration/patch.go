package toleration

import (
	"context"
	"errors"
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

var errUnreadable = errors.New("cannot be read")

// putBack gives a pod the tolerations that the annotation key has saved, and removes that annotation.
func putBack(ctx context.Context, client kubernetes.Interface, pod *v1.Pod, key string) error {
	tolerations, err := move.RestoredTolerations(pod.Spec.Tolerations, pod.Annotations[key])
	if err != nil {
		return fmt.Errorf("annotation %s of pod %s %w: %w", key, move.PodName(pod), errUnreadable, err)
	}
	return patch(ctx, client, pod, tolerations, key, nil)
}

// patch replaces the tolerations of this version of a pod. It sets the annotation key too, or removes it if value is nil.
// Both are one write, so that no crash leaves a pod without its old values.
func patch(ctx context.Context, client kubernetes.Interface, pod *v1.Pod, tolerations []v1.Toleration, key string, value *string) error {
	changes := map[string]any{
		"metadata": map[string]any{"uid": pod.UID, "resourceVersion": pod.ResourceVersion, "annotations": map[string]*string{key: value}},
		"spec":     map[string]any{"tolerations": tolerations},
	}
	if _, err := kube.MergePatch(ctx, client.CoreV1().Pods(pod.Namespace), pod.Name, changes); err != nil {
		return fmt.Errorf("changing the tolerations of pod %s: %w", move.PodName(pod), err)
	}
	return nil
}
