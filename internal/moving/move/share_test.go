package move

import (
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestReadWriteOnceVolumeIsAShareIfItsDriverHasOnlyShares(t *testing.T) {
	for driver, want := range map[string]bool{
		"nfs.csi.k8s.io": true, "smb.csi.k8s.io": true, "rook-ceph.cephfs.csi.ceph.com": true,
		"rbd.csi.ceph.com": false, "driver.longhorn.io": false, "iscsi.csi.k8s.io": false,
	} {
		pv := &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}}}
		pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: driver}
		if got := IsShare(pv, false); got != want {
			t.Errorf("%s: %t", driver, got)
		}
	}
}
