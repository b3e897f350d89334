package move

import (
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestCharacterDeviceKeepsItsPodOnlyIfItLeadsToStorage(t *testing.T) {
	for _, c := range []struct {
		path  string
		kind  v1.HostPathType
		keeps bool
	}{
		{"/dev/dri/renderD128", v1.HostPathCharDev, false},
		{"/dev/nvidia0", v1.HostPathCharDev, false},
		{"/dev/net/tun", v1.HostPathCharDev, false},
		{"/dev/sgx_enclave", v1.HostPathCharDev, false},
		{"/dev/sg3", v1.HostPathCharDev, true},
		{"/dev//nst0", v1.HostPathCharDev, true},
		{"/dev/ng0n1", v1.HostPathCharDev, true},
		{"/dev/tape/by-id/scsi-1", v1.HostPathCharDev, true},
		{"/dev/sdb", v1.HostPathBlockDev, true},
		{"/dev/nvidia0", v1.HostPathUnset, true},
	} {
		pod := &v1.Pod{Spec: v1.PodSpec{
			Volumes:    []v1.Volume{{Name: "device", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: c.path, Type: &c.kind}}}},
			Containers: []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "device"}}}},
		}}
		if why := Unfenced(pod, nil); (why != "") != c.keeps {
			t.Errorf("%s of the type %q: %q", c.path, c.kind, why)
		}
	}
}
