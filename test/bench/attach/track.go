package main

import (
	"context"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/test/bench/track"
)

// attached is the tracked state of a VolumeAttachment.
const attached = "attached"

// trackAttachments starts timing the state changes of VolumeAttachments.
func trackAttachments(ctx context.Context, client kubernetes.Interface) (*track.Tracker, error) {
	attachments := client.StorageV1().VolumeAttachments()
	return track.Start(ctx, track.Kind{
		What: "VolumeAttachments",
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			return attachments.List(ctx, o)
		},
		Watch: attachments.Watch,
		Name:  func(o runtime.Object) string { return o.(*storagev1.VolumeAttachment).Name },
		States: func(o runtime.Object) []string {
			if o.(*storagev1.VolumeAttachment).Status.Attached {
				return []string{attached}
			}
			return nil
		},
	})
}
