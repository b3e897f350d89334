package hacontroller_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
)

// array stands for your storage. It accepts a write only from the node to which it exports the volume.
type array struct {
	mu         sync.Mutex
	exportedTo map[string]string
}

func (a *array) acceptsWrite(pv, node string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.exportedTo[pv] == node
}

// Fence revokes the node's access to the volume. It may return nil only once the storage has confirmed that.
func (a *array) Fence(_ context.Context, va *storagev1.VolumeAttachment) error {
	a.mu.Lock()
	defer a.mu.Unlock()

	// A new leader repeats the call, which must not cut off the volume's next node.
	if pv := *va.Spec.Source.PersistentVolumeName; a.exportedTo[pv] == va.Spec.NodeName {
		delete(a.exportedTo, pv)
	}
	return nil
}

// Unfence has nothing to undo, because the next attach exports the volume again.
func (a *array) Unfence(context.Context, string) error { return nil }

// plan says which pods leave which node, by the name of the PersistentVolume that has failed.
type plan map[string][]hacontroller.Target

func (p plan) Targets(pv string) ([]hacontroller.Target, bool) {
	targets, found := p[pv]
	return targets, found
}

// A node has stopped responding, but may still write. The controller holds the node and has the storage cut it off.
// Only then does it delete the pod and the VolumeAttachment, so that Kubernetes can start the pod elsewhere.
func Example() {
	storage := &array{exportedTo: map[string]string{"pv-1": "node-1"}}
	targets := plan{"pv-1": {{
		PV: "pv-1", Node: "node-1", NodeFailed: true, VolumeAttachmentUID: "attachment-uid", PodUIDs: []types.UID{"pod-uid"},
	}}}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	failing := make(chan string, 1)
	controller := hacontroller.NewHAController("example", clusterWithDeadNode(), failing,
		hacontroller.WithAttacherName("csi.example.com"),
		hacontroller.WithTargets(targets),
		hacontroller.WithFencer(storage),
		hacontroller.WithObserver(func(event hacontroller.StepEvent) {
			switch event.Step {
			case hacontroller.MilestoneHeld, hacontroller.MilestoneFenced, hacontroller.MilestonePodDeleted, hacontroller.MilestoneVADeleted:
				fmt.Printf("%s: node-1 can write: %t\n", event.Step, storage.acceptsWrite("pv-1", "node-1"))
			case hacontroller.MilestoneDone:
				stop()
			}
		}))

	failing <- "pv-1"
	if err := controller.Run(ctx); !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}

	// Output:
	// held: node-1 can write: true
	// fenced: node-1 can write: false
	// pod-deleted: node-1 can write: false
	// va-deleted: node-1 can write: false
}

// clusterWithDeadNode has the pod db-0 with the volume pv-1 on node-1, which does not respond.
func clusterWithDeadNode() *fake.Clientset {
	return fake.NewClientset(
		&v1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "node-1", UID: "node-uid", ResourceVersion: "1"},
			Status:     v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionUnknown}}},
		},
		&v1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db-0", UID: "pod-uid"},
			Spec: v1.PodSpec{NodeName: "node-1", Volumes: []v1.Volume{{
				Name:         "data",
				VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}},
			}}},
		},
		&v1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data"},
			Spec:       v1.PersistentVolumeClaimSpec{VolumeName: "pv-1"},
		},
		&v1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: "pv-1"},
			Spec: v1.PersistentVolumeSpec{
				AccessModes:            []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
				PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: "csi.example.com", VolumeHandle: "lun-1"}},
			},
		},
		&storagev1.VolumeAttachment{
			ObjectMeta: metav1.ObjectMeta{Name: "pv-1-on-node-1", UID: "attachment-uid", ResourceVersion: "1"},
			Spec: storagev1.VolumeAttachmentSpec{
				Attacher: "csi.example.com", NodeName: "node-1",
				Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new("pv-1")},
			},
			Status: storagev1.VolumeAttachmentStatus{Attached: true},
		},
	)
}
