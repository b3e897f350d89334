package initcmd

import (
	"strings"
	"testing"
)

func TestInjectIsNamedForTheDriversThatItFits(t *testing.T) {
	for _, c := range []struct {
		driver, container, manager string
		fits                       bool
	}{
		{"nfs.csi.k8s.io", "csi-provisioner", "Helm", true},
		{"rbd.csi.ceph.com", "csi-attacher", "Helm", true},
		{"ebs.csi.aws.com", "csi-attacher", "Helm", true},
		{"ebs.csi.aws.com", "csi-attacher", "EKS", false},
		{"nfs.csi.k8s.io", "ha-sidecar", "Helm", false},
		{"rook-ceph.rbd.csi.ceph.com", "csi-attacher", "", false},
		{"driver.longhorn.io", "csi-attacher", "", false},
		{"topolvm.io", "csi-provisioner", "Helm", false},
	} {
		serve(t, func(w *world) {
			w.node("a", "")
			w.driver(c.driver, false, "class")
			w.pod("storage", "controller-a", "a", "ReplicaSet", "app.kubernetes.io/managed-by="+c.manager).Spec.Containers[0].Name = c.container
			w.lease("storage", strings.ReplaceAll(c.driver, ".", "-"), "a", 15)
		})
		if out, _ := run(t, 0); strings.Contains(out, "inject") != c.fits {
			t.Errorf("%+v:\n%s", c, out)
		}
	}
}
