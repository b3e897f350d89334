package kube

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestCSISource(t *testing.T) {
	inTree := func(annotations map[string]string) *v1.PersistentVolume {
		return &v1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: "pv", Annotations: annotations},
			Spec: v1.PersistentVolumeSpec{PersistentVolumeSource: v1.PersistentVolumeSource{
				AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: "aws://eu-west-1a/vol-0123456789abcdef0"},
			}},
		}
	}
	withSource := func(source v1.PersistentVolumeSource) *v1.PersistentVolume {
		return &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{PersistentVolumeSource: source}}
	}
	own := withSource(v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: "csi.example.com", VolumeHandle: "vol"}})
	share := withSource(v1.PersistentVolumeSource{NFS: &v1.NFSVolumeSource{Server: "nas", Path: "/"}})
	share.Name = "files"
	for name, c := range map[string]struct {
		pv             *v1.PersistentVolume
		driver, handle string
	}{
		"none":                  {nil, "", ""},
		"CSI":                   {own, "csi.example.com", "vol"},
		"in-tree, provisioned":  {inTree(map[string]string{"pv.kubernetes.io/migrated-to": "ebs.csi.aws.com"}), "ebs.csi.aws.com", "vol-0123456789abcdef0"},
		"in-tree, static":       {inTree(nil), "ebs.csi.aws.com", "vol-0123456789abcdef0"},
		"in-tree, invalid":      {withSource(v1.PersistentVolumeSource{AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: "aws://a/b/c"}}), "", ""},
		"in-tree, not replaced": {withSource(v1.PersistentVolumeSource{ISCSI: &v1.ISCSIPersistentVolumeSource{}}), "", ""},
		"nfs":                   {share, NFSDriver, "files"},
	} {
		t.Run(name, func(t *testing.T) {
			var driver, handle string
			if source := CSISource(c.pv); source != nil {
				driver, handle = source.Driver, source.VolumeHandle
			}
			if driver != c.driver || handle != c.handle {
				t.Fatalf("%q of driver %q, want %q of %q", handle, driver, c.handle, c.driver)
			}
		})
	}
}

func TestNodeAndPodAccessors(t *testing.T) {
	node := &v1.Node{}
	node.Status.VolumesInUse = []v1.UniqueVolumeName{"a"}
	if !VolumeInUse(node, "a") || VolumeInUse(node, "b") {
		t.Error("VolumeInUse() is wrong")
	}
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "b"}, Spec: v1.PodSpec{Volumes: []v1.Volume{
		{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "c"}}},
		{Name: "scratch", VolumeSource: v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}},
		{Name: "raw", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/x"}}},
	}}}
	if diff := cmp.Diff(map[string]string{"data": "c", "scratch": "b-scratch"}, ClaimNames(pod)); diff != "" {
		t.Errorf("ClaimNames() (-want +got):\n%s", diff)
	}
	for phase, want := range map[v1.PodPhase]bool{v1.PodPending: false, v1.PodRunning: false, v1.PodUnknown: false, v1.PodSucceeded: true, v1.PodFailed: true} {
		pod.Status.Phase = phase
		if Finished(pod) != want {
			t.Errorf("Finished() = %v for %s", !want, phase)
		}
	}
	pod.Annotations = map[string]string{v1.MirrorPodAnnotationKey: "x"}
	if !IsMirror(pod) || IsMirror(&v1.Pod{}) {
		t.Error("IsMirror() is wrong")
	}
}
