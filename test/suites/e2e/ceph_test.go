//go:build integration

package e2e

import (
	"context"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/addonsfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

const cephClass = "ceph"

// newCephVolume creates a volume that names its storage cluster, and its claim.
func (w *world) newCephVolume(ctx context.Context, t *testing.T, name, driver string, secret *v1.SecretReference) *v1.PersistentVolume {
	t.Helper()
	handle, err := w.CreateVolumeIn(ctx, driver, "one", name)
	rig.Must(t, err)
	size, modes := v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}, []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.PersistentVolumeSpec{
		AccessModes: modes, Capacity: size, StorageClassName: cephClass, ClaimRef: &v1.ObjectReference{Namespace: rig.Namespace, Name: name},
	}}
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{
		Driver: driver, VolumeHandle: handle, VolumeAttributes: map[string]string{volume.ClusterParameter: "one"}, ControllerExpandSecretRef: secret,
	}
	pv, err = w.Client.CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
	rig.Must(t, err)
	_, err = w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Create(ctx, &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       v1.PersistentVolumeClaimSpec{AccessModes: modes, StorageClassName: new(cephClass), VolumeName: name, Resources: v1.VolumeResourceRequirements{Requests: size}},
	}, metav1.CreateOptions{})
	rig.Must(t, err)
	return pv
}

func wantNetworkCalls(ctx context.Context, t *testing.T, read func(context.Context) ([]state.Entry, error), want ...string) {
	t.Helper()
	ledger, err := read(ctx)
	rig.Must(t, err)
	var got []string
	for _, e := range ledger {
		if e.Op == state.OpNetworkFence || e.Op == state.OpNetworkUnfence {
			got = append(got, e.Op)
		}
	}
	if got = slices.Compact(got); !slices.Equal(got, want) {
		t.Errorf("the storage got %v, want %v", got, want)
	}
}

// The real controller of kubernetes-csi-addons starts late, and another leader lifts the fence.
func TestClusterFencesThroughCSIAddons(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.ClusterMode, cfg.Nodes, cfg.Replicas = true, 2, 1
		cfg.Values = slices.Concat([]string{"failover.mode=enforce", "failover.maxFailingNodes=100%", "failover.fenceAddresses={InternalIP}"}, quickValues, longLeases)
		cfg.SidecarArgs = []string{"--lease-grace=3s", "--suspect-for=" + suspectFor.String()}
	})
	ctx := rig.Context(t, 3*testTimeout)
	rig.Must(t, w.InstallCSIAddons(ctx))
	_, err := w.Client.CoreV1().Secrets(rig.Namespace).Create(ctx, &v1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "ceph"}}, metav1.CreateOptions{})
	rig.Must(t, err)
	_, err = w.NewClass(ctx, cephClass, func(class *storagev1.StorageClass) {
		class.Annotations = map[string]string{classfence.Annotation: string(classfence.Network)}
	})
	rig.Must(t, err)
	hasObjects := func() bool {
		list, err := w.Dynamic.Resource(addonsfence.Fences).List(ctx, metav1.ListOptions{})
		rig.Must(t, err)
		return len(list.Items) > 0
	}
	db := w.startOn(ctx, t, w.newCephVolume(ctx, t, "rbd", rig.Driver, &v1.SecretReference{Namespace: rig.Namespace, Name: "ceph"}), "node-1")

	node := db.partition(ctx)
	db.await(ctx, "there is a NetworkFence", hasObjects)
	db.awaitWrite(ctx)
	db.wantNeverMoved(ctx)
	rig.Must(t, w.StartCSIAddons(ctx))
	db.awaitMoved(ctx)
	wantNetworkCalls(ctx, t, w.Driver.Ledger, state.OpNetworkFence)

	_, err = w.Restart(ctx)
	rig.Must(t, err)
	w.reboot(ctx, t, node.Name)
	w.awaitClean(ctx, t, node.Name)
	wantNetworkCalls(ctx, t, w.Driver.Ledger, state.OpNetworkFence, state.OpNetworkUnfence)
	if hasObjects() {
		t.Error("a NetworkFence is left")
	}
}

func TestOnlyPodOfANodeMovesBehindTheFencesOfTwoSidecars(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.Nodes, cfg.Replicas, cfg.TwoDrivers, cfg.DriverArgs = 2, 1, true, []string{"--network-fence"}
		cfg.Values = slices.Concat(cfg.Values, longLeases, []string{"failover.fence=network", "failover.fenceAddresses={InternalIP}", "failover.maxFailingNodes=100%"})
		cfg.Beside = cfg.Values
	})
	ctx := rig.Context(t, 3*testTimeout)
	_, err := w.StartBeside(ctx)
	rig.Must(t, err)
	w.newCephVolume(ctx, t, "cephfs", rig.SecondDriver, nil)
	db := w.startOn(ctx, t, w.newCephVolume(ctx, t, "rbd", rig.Driver, nil), "node-1", func(p *v1.PodTemplateSpec) {
		p.Spec.Volumes = append(p.Spec.Volumes, v1.Volume{Name: "share", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "cephfs"}}})
		p.Spec.Containers[0].VolumeMounts = append(p.Spec.Containers[0].VolumeMounts, v1.VolumeMount{Name: "share", MountPath: "/share"})
	})
	node := db.partition(ctx)
	db.awaitMoved(ctx)
	wantNetworkCalls(ctx, t, w.Driver.Ledger, state.OpNetworkFence)
	wantNetworkCalls(ctx, t, w.Second.Ledger, state.OpNetworkFence)
	w.reboot(ctx, t, node.Name)
	w.awaitClean(ctx, t, node.Name)
	wantNetworkCalls(ctx, t, w.Second.Ledger, state.OpNetworkFence, state.OpNetworkUnfence)
}
