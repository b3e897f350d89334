package failover

import (
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// filledCaches fills the caches of a gatherer with the world.
func filledCaches(tb testing.TB, w *plantest.World) *caches {
	tb.Helper()
	f := fakeapi.NewInformers(fakeapi.New())
	g, err := newCaches(volume.OneDriver(plantest.Driver), f)
	if err != nil {
		tb.Fatal(err)
	}
	core, storage := f.Core().V1(), f.Storage().V1()
	for _, obj := range w.Objects() {
		var informer cache.SharedIndexInformer
		switch obj.(type) {
		case *v1.Pod:
			informer = core.Pods().Informer()
		case *v1.Node:
			informer = core.Nodes().Informer()
		case *v1.Namespace:
			informer = core.Namespaces().Informer()
		case *v1.PersistentVolume:
			informer = core.PersistentVolumes().Informer()
		case *v1.PersistentVolumeClaim:
			informer = core.PersistentVolumeClaims().Informer()
		case *storagev1.CSINode:
			informer = storage.CSINodes().Informer()
		case *storagev1.CSIDriver:
			informer = storage.CSIDrivers().Informer()
		case *storagev1.VolumeAttachment:
			informer = storage.VolumeAttachments().Informer()
		}
		if err := informer.GetIndexer().Add(obj); err != nil {
			tb.Fatal(err)
		}
	}
	return g
}

// BenchmarkDestinations takes a snapshot and decides on one failing volume among 5,000 nodes with
// 50,000 pods.
func BenchmarkDestinations(b *testing.B) {
	w := plantest.New("namespace apps")
	for i := range 5000 {
		w.Add(fmt.Sprintf("node n%d label=%s=z%d", i, v1.LabelTopologyZone, i%3))
		w.Nodes[fmt.Sprintf("n%d", i)].Status.Allocatable[v1.ResourceCPU] = resource.MustParse("11")
	}
	for i := range 50000 {
		w.Add(fmt.Sprintf("pod p-%d ns=apps on=n%d label=app=web", i, i%5000))
		plantest.RequestCPU(w.Pods[fmt.Sprintf("apps/p-%d", i)], "1")
	}
	w.Add("volume data", "pod db-0 on=n1 uses=data", "attached data n1", "verdict data n1")
	db := w.Pods["default/db-0"]
	spread := []v1.TopologySpreadConstraint{{
		MaxSkew: 1, TopologyKey: v1.LabelHostname, WhenUnsatisfiable: v1.DoNotSchedule, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
	}}
	for _, bc := range []struct {
		name   string
		change func()
		want   move.Effect
	}{
		{"FirstNode", func() { plantest.RequestCPU(db, "1") }, move.Permits},
		{"Spread", func() { db.Spec.TopologySpreadConstraints = spread }, move.Permits},
		{"Nowhere", func() { plantest.RequestCPU(db, "2") }, move.Refuses},
	} {
		bc.change()
		g := filledCaches(b, w)
		verdicts := w.Snapshot().Verdicts
		b.Run(bc.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				s := g.snapshot(w.Policy, w.Started, verdicts, plan.Memory{})
				if a := plantest.Decide(s, w.Now).Answers[0]; a.Action != bc.want {
					b.Fatal(a)
				}
			}
		})
	}
}
