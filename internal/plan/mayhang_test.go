package plan

import (
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestWhichVolumesMayHangWithoutANetworkFence(t *testing.T) {
	for _, tc := range []struct {
		driver, mounter string
		want            bool
	}{
		{"rook-ceph.rbd.csi.ceph.com", "", true}, {"rbd.csi.ceph.com", "rbd-nbd", true}, {"cephfs.csi.ceph.com", "kernel", true},
		{"cephfs.csi.ceph.com", "fuse", false}, {"ebs.csi.aws.com", "", false},
	} {
		pv := &v1.PersistentVolume{}
		pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: tc.driver, VolumeHandle: "1", VolumeAttributes: map[string]string{"mounter": tc.mounter}}
		if got := new(nodePlan).mayHang(pv); got != tc.want {
			t.Errorf("%+v: %v", tc, got)
		}
	}
}
