//go:build integration

package e2e

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// KubeVirt keeps a hot-plugged disk in a second pod, which the VM's pod owns. Kubernetes deletes that pod with its
// owner, and attaches a ReadWriteMany disk to any number of nodes.
func TestHotPluggedDiskIsFencedWithThePodThatOwnsIt(t *testing.T) {
	ctx, w := storageWorld(t, nil, asCluster(classfence.Detach), byHelm, untested, withValues("failover.scope=opt-in"))
	root, disk := w.newClaim(ctx, t, "root", v1.ReadWriteMany), w.newClaim(ctx, t, "plugged", v1.ReadWriteMany)
	w.fenceTest(ctx, t, "node-2").Want(t, 0, "PASSED")
	vm := root.runOn(ctx, "node-1", func(p *v1.PodTemplateSpec) { p.Annotations[volume.ScopeKey] = "enabled" })
	plugIn := func() {
		disk.bindWriter(ctx, vm.pod.Spec.NodeName, *metav1.NewControllerRef(vm.pod, v1.SchemeGroupVersion.WithKind("Pod")))
		disk.awaitWrite(ctx)
	}
	plugIn()

	rig.Must(t, w.NodeNamed("node-1").Partition(ctx))
	vm.awaitMoved(ctx)
	plugIn()
	vm.wantCutOff(ctx)
	disk.wantCutOff(ctx)
}
