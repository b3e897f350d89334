package mount

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func newBlockRig(t *testing.T) *rig {
	r := newRig(t, "block", "files")
	patch := []byte(`{"spec":{"volumeMode":"Block"}}`)
	if _, err := r.client.CoreV1().PersistentVolumes().Patch(t.Context(), "pv-block", types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestBlockVolumeHasTheKubeletsPaths(t *testing.T) {
	r := newBlockRig(t)
	dir := filepath.Join(r.cfg.Root, "plugins/kubernetes.io/csi/volumeDevices")
	path := r.mustMount(claimPod("a", "block"))["vol-block"]
	r.mustMount(claimPod("b", "block"))
	call := r.driver.Calls()[1].Request.(*csi.NodePublishVolumeRequest)
	if path != dir+"/publish/pv-block/a" || call.TargetPath != path || call.StagingTargetPath != dir+"/staging/pv-block" || call.VolumeCapability.GetBlock() == nil {
		t.Errorf("at %s after %v", path, call)
	}
	r.restart()
	for _, uid := range []types.UID{"a", "b"} {
		if _, err := os.Stat(dir + "/pv-block/data/vol_data.json"); err != nil {
			t.Error(err)
		}
		if err := r.Unmount(t.Context(), uid); err != nil {
			t.Fatal(err)
		}
	}
	if left, _ := filepath.Glob(dir + "/*/*"); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestVolumeModeMustMatchItsUse(t *testing.T) {
	for want, c := range map[string]v1.Container{
		"is a block device": {VolumeMounts: []v1.VolumeMount{{Name: "vol-block"}}},
		"is a filesystem":   {VolumeDevices: []v1.VolumeDevice{{Name: "vol-files"}}},
	} {
		pod := claimPod("a", "block", "files")
		pod.Spec.Containers = []v1.Container{c}
		if _, err := newBlockRig(t).Mount(t.Context(), pod); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
