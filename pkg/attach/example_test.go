package attach_test

import (
	"context"
	"fmt"
	"log"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/ha-sidecar/ha-sidecar/pkg/attach"
)

// array is a Driver. For a CSI driver's socket, use a *csiclient.Client instead.
type array struct{}

func (array) ControllerPublish(_ context.Context, req *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	return &csi.ControllerPublishVolumeResponse{PublishContext: map[string]string{"export": req.NodeId + "/" + req.VolumeId}}, nil
}

func (array) ControllerUnpublish(context.Context, *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	return &csi.ControllerUnpublishVolumeResponse{}, nil
}

func Example() {
	const name = "csi.example.com"
	client := fake.NewClientset(
		&storagev1.CSINode{
			ObjectMeta: metav1.ObjectMeta{Name: "node-1"},
			Spec:       storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: name, NodeID: "host-1"}}},
		},
		&v1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: "pv-1", UID: "1"},
			Spec: v1.PersistentVolumeSpec{
				AccessModes:            []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
				PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: name, VolumeHandle: "disk-7"}},
			},
		},
		&storagev1.VolumeAttachment{
			ObjectMeta: metav1.ObjectMeta{Name: "pv-1-on-node-1", UID: "2"},
			Spec: storagev1.VolumeAttachmentSpec{
				Attacher: name, NodeName: "node-1",
				Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new("pv-1")},
			},
		},
	)
	factory := informers.NewSharedInformerFactory(client, 0)
	defer factory.Shutdown()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	attachments, err := client.StorageV1().VolumeAttachments().Watch(ctx, metav1.ListOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer attachments.Stop()
	go func() {
		defer stop()
		for change := range attachments.ResultChan() {
			if va := change.Object.(*storagev1.VolumeAttachment); va.Status.Attached {
				fmt.Println(va.Name, "is attached as", va.Status.AttachmentMetadata["export"])
				return
			}
		}
	}()

	// A program also sets IsLeader, and calls Run once it holds a lease.
	controller, err := attach.New(attach.Config{DriverName: name, Driver: array{}, Client: client, Informers: factory})
	if err != nil {
		log.Fatal(err)
	}
	factory.Start(ctx.Done())
	if err := controller.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: pv-1-on-node-1 is attached as host-1/disk-7
}
