package dependency

import (
	"slices"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/clock"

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

func TestControllerPluginsAreThoseOfTheActiveAttachersWorkload(t *testing.T) {
	ofTenant := func(pod *v1.Pod) { pod.Namespace = "shop" }
	onNode := []*v1.Pod{aPod("ReplicaSet", "attacher", "n1"), aPod("ReplicaSet", "other-attacher", "n1"), aPod("ReplicaSet", "attacher", "n1", ofTenant), aPod("ReplicaSet", "ha", "n1")}
	for name, c := range map[string]struct {
		holder, fenced string
		want           []*v1.Pod
	}{
		"it leads":                     {"attacher-n1", driver, onNode[:1]},
		"it is a standby":              {"attacher-n2", driver, onNode[:1]},
		"its driver has another fence": {"attacher-n1", "other.example.com", nil},
		"ha-sidecar is the attacher":   {"", driver, onNode[3:]},
	} {
		t.Run(name, func(t *testing.T) {
			factory := fakeapi.NewInformers(fakeapi.New(onNode[0], aPod("ReplicaSet", "attacher", "n2"), aPod("ReplicaSet", "ha", "n2"), aLease(c.holder, 15)))
			cfg := Config{Informers: factory, Namespace: "kube-system", Pod: "ha-n2", Clock: clock.RealClock{}, NetworkFenced: func() []string { return []string{c.fenced} }}
			if c.holder != "" {
				cfg.Elections = factory.Coordination().V1().Leases().Informer().GetStore()
			}
			checker := New(cfg)
			factory.Start(t.Context().Done())
			t.Cleanup(factory.Shutdown)
			factory.WaitForCacheSync(t.Context().Done())
			if got := checker.ControllerPlugins(onNode); !slices.Equal(got, c.want) {
				t.Errorf("got %v", got)
			}
		})
	}
}
