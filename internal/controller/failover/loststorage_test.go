package failover

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestWhatLetsANodeThatRespondsBeCutOff(t *testing.T) {
	base := []string{
		"policy fence=network", "pod db-0 on=n1 uses=data stop=-5m", "verdict data n1 stalled age=10m",
		"volume more", "attached more n1", "pod db-1 on=n1 uses=more",
	}
	const evicted = "pod db-1 on=n1 uses=more stop=10s"
	const gone, suspect = "pod db-1 on=n2 uses=more phase=Pending", "verdict more n1 suspect=5m"
	for name, tc := range map[string]struct {
		lines []string
		want  bool
	}{
		"the other volume works":             {nil, false},
		"it returns errors":                  {[]string{"verdict more n1"}, true},
		"it has stalled for long":            {[]string{evicted, "verdict more n1 stalled age=3m"}, true},
		"it stalls under a pod that stays":   {[]string{"verdict more n1 stalled age=3m"}, false},
		"it has just stalled":                {[]string{evicted, "verdict more n1 stalled age=1m"}, false},
		"its failure is not confirmed":       {[]string{"verdict more n1 unconfirmed"}, false},
		"its filesystem is damaged":          {[]string{"verdict more n1 remount"}, false},
		"only a second pod cannot mount it":  {[]string{"verdict more n1 source=mount"}, false},
		"it failed under an earlier pod":     {[]string{suspect, "node n1 in-use=more"}, false},
		"its pod has not mounted it":         {[]string{"pod db-1 on=n1 uses=more phase=Pending"}, true},
		"it is being unmounted":              {[]string{gone, "node n1 in-use=more"}, false},
		"it has failed, and is not released": {[]string{gone, "node n1 in-use=more", suspect}, true},
		"only the kubelet is stuck":          {[]string{"verdict data n1 source=stuck", "verdict more n1 source=stuck"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			d := cluster(slices.Concat(base, tc.lines)...).decide()
			if got := slices.Contains(movedPods(d), "db-0"); got != tc.want {
				t.Errorf("the pod that does not stop leaves: %v, in %+v", got, d.Answers)
			}
		})
	}
}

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
