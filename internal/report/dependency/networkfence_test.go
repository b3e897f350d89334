package dependency

import (
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestWhatTheNetworkFenceDependsOn(t *testing.T) {
	const sidecarLease = "csi-example-com-csi-addons"
	lease := func(name, holder string, seconds int32) *coordinationv1.Lease {
		l := aLease(holder, seconds).(*coordinationv1.Lease)
		l.Name = name
		return l
	}
	controller, sidecar := lease(addonsLease, "manager-n1_uuid", 15), lease(sidecarLease, "plugin-n2", 15)
	mds := aPod("ReplicaSet", "mds", "n1", func(p *v1.Pod) { p.Labels["app"], p.Spec.HostNetwork = "rook-ceph-mds", true })
	for name, c := range map[string]struct {
		objects objects
		want    string
	}{
		"both lead":      {objects{controller, sidecar}, "Moves Moves"},
		"no controller":  {objects{sidecar}, "Blocked Blocked AddonsDown"},
		"no sidecar":     {objects{controller}, "Blocked Blocked AddonsDown"},
		"one controller": {objects{controller, sidecar, aPod("ReplicaSet", "manager", "n1")}, "Delayed Moves AddonsOnOneNode?"},
		"long lease":     {objects{controller, lease(sidecarLease, "plugin-n2", 137), aPod("ReplicaSet", "plugin", "n1"), aPod("ReplicaSet", "plugin", "n2")}, "Moves Delayed AddonsLeaseLong?"},
		"host network":   {objects{controller, sidecar, mds}, "Moves Moves FenceHitsCephDaemons?"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := findings(t, fakeapi.New(c.objects...), driver); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
