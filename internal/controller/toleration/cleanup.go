package toleration

import (
	"context"
	"errors"
	"fmt"
	"io"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/pager"
	"k8s.io/client-go/util/retry"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// Cleanup puts back all tolerations that a driver's ha-sidecar has made endless. It names each such pod on out.
func Cleanup(ctx context.Context, client kubernetes.Interface, driver string, out io.Writer) error {
	// It may only list pods, so it starts again if one has changed meanwhile.
	return retry.RetryOnConflict(retry.DefaultRetry, func() error { return putAllBack(ctx, client, move.TolerationsKey(driver), out) })
}

func putAllBack(ctx context.Context, client kubernetes.Interface, key string, out io.Writer) error {
	pods := pager.New(func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		return client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, options)
	})
	pods.PageBufferSize = 0 // the Job has little memory

	var failures []error
	err := pods.EachListItem(ctx, metav1.ListOptions{}, func(obj runtime.Object) error {
		pod, ok := obj.(*v1.Pod)
		if !ok || !metav1.HasAnnotation(pod.ObjectMeta, key) {
			return nil
		}

		switch err := putBack(ctx, client, pod, key); {
		case err == nil:
			_, _ = fmt.Fprintf(out, "Kubernetes may evict pod %s again. If node %s still runs without its kubelet, that starts a second writer.\n", move.PodName(pod), pod.Spec.NodeName)
		case isOwnFault(err), !move.IsKeptFromEviction(pod):
			// Any user can write the annotation on a pod, which must not make the uninstall fail.
			_, _ = fmt.Fprintf(out, "Left a pod as it is: %v\n", err)
		case !apierrors.IsNotFound(err):
			failures = append(failures, err)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("listing pods: %w", err)
	}
	return errors.Join(failures...)
}

// isOwnFault reports whether a pod's annotation cannot be read, or has tolerations that the API server rejects.
func isOwnFault(err error) bool { return errors.Is(err, errUnreadable) || apierrors.IsInvalid(err) }
