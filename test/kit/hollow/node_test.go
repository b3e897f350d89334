//go:build integration

package hollow

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/agent"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func await(t *testing.T, what string, ok func() bool) {
	t.Helper()
	err := wait.PollUntilContextTimeout(t.Context(), 20*time.Millisecond, 2*time.Minute, true, func(context.Context) (bool, error) { return ok(), nil })
	if err != nil {
		t.Fatalf("waiting until %s: %v", what, err)
	}
}

// The test attaches the volume, in place of kube-controller-manager.
func TestLifeOfAPodWithAVolume(t *testing.T) {
	ctx, get, create := t.Context(), metav1.GetOptions{}, metav1.CreateOptions{}
	cluster := must(testcluster.Start(ctx, testcluster.Config{Without: []string{"kube-controller-manager", "kube-scheduler"}}))
	t.Cleanup(func() { must(0, cluster.Stop()) })
	client, core := cluster.Client(), cluster.Client().CoreV1()
	informers := kubecache.NewInformers(client)
	cfg := Config{
		Agent: agent.Config{Name: "n1", LeaseRenewInterval: 100 * time.Millisecond, HousekeepingInterval: 100 * time.Millisecond},
		REST:  cluster.RESTConfig(), Driver: "drv",
		Claims: informers.Core().V1().PersistentVolumeClaims().Lister(), Volumes: informers.Core().V1().PersistentVolumes().Lister(),
	}
	informers.Start(ctx.Done())
	t.Cleanup(informers.Shutdown)
	powerOn := func() (powerOff func()) {
		node := must(New(cfg))
		ctx, cancel := context.WithCancel(ctx)
		var running sync.WaitGroup
		running.Go(func() { must(0, node.Run(ctx)) })
		<-node.Registered()
		return func() { cancel(); running.Wait() }
	}
	awaitRenewals := func() {
		versions := map[string]bool{}
		await(t, "the Lease is renewed", func() bool {
			if lease, err := client.CoordinationV1().Leases(v1.NamespaceNodeLease).Get(ctx, "n1", get); err == nil {
				versions[lease.ResourceVersion] = true
			}
			return len(versions) > 5
		})
	}
	name := volume.UniqueName("drv", "h")
	node := func() *v1.Node { return must(core.Nodes().Get(ctx, "n1", get)) }
	pod := func() *v1.Pod { return must(core.Pods("default").Get(ctx, "db", get)) }
	inUse := func() bool { return slices.Contains(node().Status.VolumesInUse, name) }

	powerOff := powerOn()
	defer func() { powerOff() }()
	await(t, "the CSINode has the driver", func() bool {
		csiNode, err := client.StorageV1().CSINodes().Get(ctx, "n1", get)
		return err == nil && csiNode.Spec.Drivers[0].Name == "drv"
	})
	awaitRenewals()

	db, size := metav1.ObjectMeta{Name: "db"}, v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}
	modes := []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
	must(core.ServiceAccounts("default").Create(ctx, &v1.ServiceAccount{ObjectMeta: db}, create))
	must(core.PersistentVolumes().Create(ctx, &v1.PersistentVolume{ObjectMeta: db, Spec: v1.PersistentVolumeSpec{
		AccessModes: modes, Capacity: size, PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: "drv", VolumeHandle: "h"}},
	}}, create))
	must(core.PersistentVolumeClaims("default").Create(ctx, &v1.PersistentVolumeClaim{ObjectMeta: db, Spec: v1.PersistentVolumeClaimSpec{
		AccessModes: modes, Resources: v1.VolumeResourceRequirements{Requests: size}, VolumeName: "db",
	}}, create))
	must(core.Pods("default").Create(ctx, &v1.Pod{ObjectMeta: db, Spec: v1.PodSpec{
		NodeName: "n1", ServiceAccountName: "db", InitContainers: []v1.Container{{Name: "init", Image: "db"}}, Containers: []v1.Container{{Name: "db", Image: "db"}},
		Volumes: []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}}},
	}}, create))
	await(t, "the volume is in use", inUse)
	awaitRenewals()
	if phase := pod().Status.Phase; phase != v1.PodPending {
		t.Fatalf("the pod is %s before its volume is attached", phase)
	}
	attached := fmt.Appendf(nil, `{"status":{"volumesAttached":[{"name":%q,"devicePath":""}]}}`, name)
	must(core.Nodes().Patch(ctx, "n1", types.MergePatchType, attached, metav1.PatchOptions{}, "status"))
	await(t, "the pod runs", func() bool { return pod().Status.Phase == v1.PodRunning })

	running := pod()
	powerOff()
	if !nodestate.Reported(node()).Ready() || !inUse() {
		t.Fatalf("the node has reported its power-off: %+v", node().Status)
	}
	powerOff = powerOn()
	if !inUse() {
		t.Error("the volume is not in use after a restart")
	}
	awaitRenewals()
	if now := pod(); now.ResourceVersion != running.ResourceVersion {
		t.Errorf("a restart has changed the pod: %+v", now.Status)
	}

	must(0, core.Pods("default").Delete(ctx, "db", metav1.DeleteOptions{}))
	await(t, "the pod is gone and its volume not in use", func() bool {
		return len(must(core.Pods("default").List(ctx, metav1.ListOptions{})).Items) == 0 && !inUse()
	})
}
