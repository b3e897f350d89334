package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/test/bench/stats"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
)

// detachEvery spreads how long the claims have waited, on which a backoff depends.
const detachEvery = 2 * time.Second

// measureOffline requests the expansion of volumes in use, and then frees them one by one.
func (w *testbed) measureOffline(ctx context.Context, s *Side) error {
	claims := w.claims[:w.detaches]
	if err := world.Each(len(claims), func(i int) error { return w.use(ctx, claims[i]) }); err != nil {
		return err
	}
	// The unused claim grows at once, which shows that the resizer runs.
	size := w.nextSize()
	if err := w.requestSize(ctx, append([]string{warmUpClaim}, claims...), size); err != nil {
		return err
	}
	if _, err := w.awaitSize(ctx, w.offline, []string{warmUpClaim}, size); err != nil {
		return err
	}
	var detached []time.Time
	for _, name := range claims {
		if err := world.Pause(ctx, detachEvery); err != nil {
			return err
		}
		errPod := w.admin.CoreV1().Pods(metav1.NamespaceDefault).Delete(ctx, name, *metav1.NewDeleteOptions(0))
		detached = append(detached, time.Now())
		if err := errors.Join(errPod, w.admin.StorageV1().VolumeAttachments().Delete(ctx, name, metav1.DeleteOptions{})); err != nil {
			return err
		}
	}
	grown, err := w.awaitSize(ctx, w.offline, claims, size)
	if err != nil {
		return err
	}
	var delays []time.Duration
	for i, at := range grown {
		if at.Before(detached[i]) {
			return fmt.Errorf("claim %s grew while it was attached", claims[i])
		}
		delays = append(delays, at.Sub(detached[i]))
	}
	s.Offline = stats.Of(delays)
	return w.awaitIdle(ctx)
}

// use creates a pod and a VolumeAttachment with the name of the claim, and waits until the volume is attached.
func (w *testbed) use(ctx context.Context, name string) error {
	meta, attachments := metav1.ObjectMeta{Name: name}, w.admin.StorageV1().VolumeAttachments()
	_, errPod := w.admin.CoreV1().Pods(metav1.NamespaceDefault).Create(ctx, &v1.Pod{ObjectMeta: meta, Spec: v1.PodSpec{
		NodeName: nodeName, Containers: []v1.Container{{Name: "database", Image: "database:1"}},
		Volumes: []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: name}}}},
	}}, metav1.CreateOptions{})
	_, errAttachment := attachments.Create(ctx, &storagev1.VolumeAttachment{ObjectMeta: meta, Spec: storagev1.VolumeAttachmentSpec{
		Attacher: driverName, NodeName: nodeName, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &name},
	}}, metav1.CreateOptions{})
	if err := errors.Join(errPod, errAttachment); err != nil {
		return err
	}
	err := wait.PollUntilContextCancel(ctx, 100*time.Millisecond, true, func(ctx context.Context) (bool, error) {
		attachment, err := attachments.Get(ctx, name, metav1.GetOptions{})
		return err == nil && attachment.Status.Attached, err
	})
	if err != nil {
		return fmt.Errorf("waiting until %s is attached: %w", name, errors.Join(err, context.Cause(ctx)))
	}
	return nil
}
