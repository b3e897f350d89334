package hacontroller_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
)

// Without WithTargets, the controller trusts the sender and fences nothing. Send the name of a volume only
// after you have cordoned its node, and the storage refuses that node's writes.
func Example_withoutAFence() {
	client := fake.NewClientset(
		&v1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db-0", UID: "1"},
			Spec: v1.PodSpec{NodeName: "node-1", Volumes: []v1.Volume{{
				Name:         "data",
				VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}},
			}}},
		},
		&v1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data"},
			Spec:       v1.PersistentVolumeClaimSpec{VolumeName: "pv-1"},
		},
		&storagev1.VolumeAttachment{
			ObjectMeta: metav1.ObjectMeta{Name: "pv-1-on-node-1", UID: "2"},
			Spec: storagev1.VolumeAttachmentSpec{
				Attacher: "csi.example.com", NodeName: "node-1",
				Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new("pv-1")},
			},
		},
	)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	failing := make(chan string, 1)
	controller := hacontroller.NewHAController("example", client, failing,
		hacontroller.WithAttacherName("csi.example.com"),
		hacontroller.WithObserver(func(event hacontroller.StepEvent) {
			if event.Step == hacontroller.MilestoneVADeleted {
				stop()
			}
		}))
	failing <- "pv-1"
	if err := controller.Run(ctx); !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}

	for _, action := range client.Actions() {
		if deletion, ok := action.(k8stesting.DeleteAction); ok {
			fmt.Printf("deleted %s/%s\n", deletion.GetResource().Resource, deletion.GetName())
		}
	}
	// Output:
	// deleted pods/db-0
	// deleted volumeattachments/pv-1-on-node-1
}
