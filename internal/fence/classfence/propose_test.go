package classfence

import (
	"strings"
	"testing"

	storagev1 "k8s.io/api/storage/v1"
)

func TestOnlyAFenceThatCanHoldIsProposed(t *testing.T) {
	for _, c := range []struct {
		provisioner, fsType string
		attaches            bool
		want                Kind
		why                 string
	}{
		{"kubernetes.io/gce-pd", "ext4", true, Detach, "detaches a mounted disk"},
		{"csi.example.com", "", true, Detach, "not known to fence"},
		{"csi.example.com", "", false, None, "no VolumeAttachments"},
		{"csi.vsphere.vmware.com", "nfs4", true, None, "network filesystem"},
		{"kubernetes.io/aws-ebs", "", true, None, "until its instance stops"},
		{"driver.longhorn.io", "", true, None, "still takes writes"},
		{"openshift-storage.rbd.csi.ceph.com", "", true, Network, "csi-addons"},
		{"cephfs.csi.ceph.com", "", false, None, "no VolumeAttachments"},
		{"rook-ceph.nfs.csi.ceph.com", "", true, None, "without revoking"},
	} {
		class := &storagev1.StorageClass{Provisioner: c.provisioner, Parameters: map[string]string{"csi.storage.k8s.io/fstype": c.fsType}}
		kind, why := Propose(class, &storagev1.CSIDriver{Spec: storagev1.CSIDriverSpec{AttachRequired: &c.attaches}})
		if kind != c.want || !strings.Contains(why, c.why) {
			t.Errorf("%+v: %s, because %s", c, kind, why)
		}
	}
}
