package provisioner_test

import (
	"context"
	"fmt"
	"log"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
)

// exports is a Provisioner. A real one would create and delete a folder on an NFS server.
type exports struct{}

// Provision may be called again for the same claim, so it names the volume after PVName.
func (exports) Provision(options provisioner.VolumeOptions) (*v1.PersistentVolume, error) {
	return &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: options.PVName},
		Spec: v1.PersistentVolumeSpec{
			Capacity:                      options.PVC.Spec.Resources.Requests,
			AccessModes:                   options.PVC.Spec.AccessModes,
			PersistentVolumeReclaimPolicy: options.PersistentVolumeReclaimPolicy,
			PersistentVolumeSource: v1.PersistentVolumeSource{
				NFS: &v1.NFSVolumeSource{Server: options.Parameters["server"], Path: "/" + options.PVName},
			},
		},
	}, nil
}

func (exports) Delete(*v1.PersistentVolume) error { return nil }

func Example() {
	const name = "example.com/nfs"
	client := fake.NewClientset(
		&storagev1.StorageClass{
			ObjectMeta:  metav1.ObjectMeta{Name: "nfs"},
			Provisioner: name,
			Parameters:  map[string]string{"server": "nfs.example.com"},
		},
		&v1.PersistentVolumeClaim{
			// In a cluster, Kubernetes sets the UID and the annotation.
			ObjectMeta: metav1.ObjectMeta{
				Namespace: "default", Name: "data", UID: "1234",
				Annotations: map[string]string{"volume.kubernetes.io/storage-provisioner": name},
			},
			Spec: v1.PersistentVolumeClaimSpec{
				StorageClassName: new("nfs"),
				AccessModes:      []v1.PersistentVolumeAccessMode{v1.ReadWriteMany},
				Resources:        v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}},
			},
		},
	)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	volumes, err := client.CoreV1().PersistentVolumes().Watch(ctx, metav1.ListOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer volumes.Stop()
	go func() {
		defer stop()
		pv := (<-volumes.ResultChan()).Object.(*v1.PersistentVolume)
		fmt.Printf("claim %s gets %s at %s:%s\n", pv.Spec.ClaimRef.Name, pv.Spec.Capacity.Storage(), pv.Spec.NFS.Server, pv.Spec.NFS.Path)
	}()

	// A program runs the controller only while it holds a lease.
	controller := provisioner.NewProvisionController(client, time.Minute, name, exports{}, "", true, 0, provisioner.WithoutRetryLimit())
	if err := controller.RunContext(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: claim data gets 1Gi at nfs.example.com:/pvc-1234
}
