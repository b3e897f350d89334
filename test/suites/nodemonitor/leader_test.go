//go:build integration

package nodemonitor

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Measures the leader while many nodes report first healthy and then failing volumes. The nodes exist only
// as CSINodes, so nothing is confirmed or moved.
func TestLeaderReadsAllReports(t *testing.T) {
	world := start(t, rig.Config{Replicas: 1, ControllerManagerApart: true})
	rig.Must(t, world.StopControllerManager())
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	leader := world.Sidecars[0]
	onAll := func(do func(name string) error) {
		var g errgroup.Group
		g.SetLimit(16)
		for i := range *nodes {
			g.Go(func() error { return do(fmt.Sprintf("node-%d", i)) })
		}
		rig.Must(t, g.Wait())
	}
	awaitMetric := func(name string, value int) {
		line := fmt.Sprintf("\n%s %d\n", name, value)
		if err := wait.PollUntilContextCancel(ctx, 2*time.Second, true, func(context.Context) (bool, error) {
			metrics, err := leader.Body("/metrics")
			return err == nil && strings.Contains(metrics, line), nil
		}); err != nil {
			t.Fatalf("waiting for %q: %v", line, err)
		}
	}
	atRest := func() { <-time.After(*rest) }

	onAll(func(name string) error { return createNode(ctx, world.Client, name) })
	onAll(func(name string) error { return createPod(ctx, world.Client, name) })
	awaitMetric("ha_sidecar_health_unmonitored_nodes", *nodes)
	awaitMetric(`ha_sidecar_volumes{state="Unknown"}`, *nodes)
	measure(t, fmt.Sprintf("%d nodes without reports", *nodes), leader.Pid(), atRest)

	measure(t, "all report that all is well", leader.Pid(), func() {
		onAll(func(name string) error { return report(ctx, world.Client, name) })
	})
	measure(t, "at rest with those reports", leader.Pid(), atRest)

	measure(t, "all report a failing volume", leader.Pid(), func() {
		onAll(func(name string) error {
			return report(ctx, world.Client, name, volume.VolumeReport{
				Handles:   []volume.Handle{volume.Handle(name)},
				Condition: &volume.Condition{Kind: volume.Inaccessible, Reason: "DeviceOffline", Message: "the block device is offline"},
			})
		})
		awaitMetric(`ha_sidecar_volumes{state="Inaccessible"}`, *nodes)
	})
	measure(t, "after those reports", leader.Pid(), atRest)
}

// createNode creates a CSINode, and a claim and its PersistentVolume of the same name.
func createNode(ctx context.Context, client kubernetes.Interface, name string) error {
	meta := metav1.ObjectMeta{Name: name}
	if _, err := client.StorageV1().CSINodes().Create(ctx, &storagev1.CSINode{
		ObjectMeta: meta, Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: rig.Driver, NodeID: name}}},
	}, metav1.CreateOptions{}); err != nil {
		return err
	}
	claim, err := client.CoreV1().PersistentVolumeClaims(rig.Namespace).Create(ctx, &v1.PersistentVolumeClaim{ObjectMeta: meta, Spec: v1.PersistentVolumeClaimSpec{
		AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
		Resources:   v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}},
		VolumeName:  name,
	}}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	pv, err := client.CoreV1().PersistentVolumes().Create(ctx, &v1.PersistentVolume{ObjectMeta: meta, Spec: v1.PersistentVolumeSpec{
		AccessModes:            []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
		Capacity:               v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")},
		ClaimRef:               &v1.ObjectReference{Namespace: rig.Namespace, Name: name, UID: claim.UID},
		PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: rig.Driver, VolumeHandle: name}},
	}}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	pv.Status.Phase = v1.VolumeBound
	_, err = client.CoreV1().PersistentVolumes().UpdateStatus(ctx, pv, metav1.UpdateOptions{})
	return err
}

// createPod creates a pod that uses a node's volume. The leader ignores a report about a volume that the node does not have.
func createPod(ctx context.Context, client kubernetes.Interface, name string) error {
	meta := metav1.ObjectMeta{Name: name}
	claim := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
	_, err := client.CoreV1().Pods(rig.Namespace).Create(ctx, &v1.Pod{ObjectMeta: meta, Spec: v1.PodSpec{
		NodeName:   name,
		Containers: []v1.Container{{Name: "db", Image: "none"}},
		Volumes:    []v1.Volume{{Name: "data", VolumeSource: claim}},
	}}, metav1.CreateOptions{})
	return err
}

func report(ctx context.Context, client kubernetes.Interface, node string, volumes ...volume.VolumeReport) error {
	value, err := volume.NodeReport{Time: metav1.NowMicro(), Interval: metav1.Duration{Duration: 10 * time.Second}, Volumes: volumes}.Encode()
	if err != nil {
		return err
	}
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, volume.NodeReportKey(rig.Driver), value)
	_, err = client.StorageV1().CSINodes().Patch(ctx, node, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}
