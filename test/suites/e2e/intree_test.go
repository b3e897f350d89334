//go:build integration

package e2e

import (
	"context"
	"path/filepath"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/csi-translation-lib/plugins"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// migratedDriver has replaced an in-tree plugin. The simulated driver runs under its name.
const migratedDriver = plugins.CinderDriverName

// Only provisioned volumes get the annotation migrated-to. A virtual node mounts no in-tree volume, so the test
// ends with the attachment.
func (w *world) inTreeVolumeIsMoved(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	const name = "in-tree"
	rig.Must(t, w.StopSidecars())
	w.startMigratedDriver(ctx, t)
	handle, err := w.Driver.CreateVolume(ctx, name, 1<<30)
	rig.Must(t, err)
	pv, err := w.Client.CoreV1().PersistentVolumes().Create(ctx, &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: v1.PersistentVolumeSpec{
			AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, Capacity: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")},
			PersistentVolumeSource: v1.PersistentVolumeSource{Cinder: &v1.CinderPersistentVolumeSource{VolumeID: handle}},
		},
	}, metav1.CreateOptions{})
	rig.Must(t, err)
	_, err = w.NewClaim(ctx, name, "", func(claim *v1.PersistentVolumeClaim) { claim.Spec.VolumeName = name })
	rig.Must(t, err)
	db := &database{world: w, t: t, name: name, pv: pv}
	attached := func(node string) bool { va := db.attachment(node); return va != nil && va.Status.Attached }
	db.start(ctx, "node-1")
	db.awaitPending(ctx, "node-1", func(*v1.Pod) bool { return attached("node-1") })
	w.powerOff(ctx, t, "node-1")()
	db.awaitEvent(ctx, "ForceDeleted", "the driver has acknowledged")
	db.awaitPending(ctx, "node-2", func(*v1.Pod) bool { return attached("node-2") })
}

// startMigratedDriver serves the simulated storage as migratedDriver, with the second release beside it, and
// registers it on all nodes.
func (w *world) startMigratedDriver(ctx context.Context, t *testing.T) {
	t.Helper()
	path, err := rig.Program("simdriver")
	rig.Must(t, err)
	socket := filepath.Join(w.dir, "migrated.sock")
	driver, err := process.Start(process.Config{Path: path, Args: []string{
		"controller", "--endpoint=unix://" + socket, "--state-dir=" + w.StateDir(), "--name=" + migratedDriver,
	}})
	rig.Must(t, err)
	t.Cleanup(driver.Kill)
	rig.Must(t, rig.StorePass(ctx, w.Client, rig.SidecarNamespace, &storagev1.StorageClass{Provisioner: migratedDriver}, classfence.Detach))
	sidecar, err := w.StartBeside(ctx, "--csi-address="+socket)
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, sidecar.Stop()) })
	for _, node := range w.Nodes {
		csiNode, err := w.Client.StorageV1().CSINodes().Get(ctx, node.Name, metav1.GetOptions{})
		rig.Must(t, err)
		csiNode.Spec.Drivers = append(csiNode.Spec.Drivers, storagev1.CSINodeDriver{Name: migratedDriver, NodeID: node.Name})
		_, err = w.Client.StorageV1().CSINodes().Update(ctx, csiNode, metav1.UpdateOptions{})
		rig.Must(t, err)
	}
}
