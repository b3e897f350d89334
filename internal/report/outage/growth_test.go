package outage

import (
	"fmt"
	"testing"

	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/localdisks"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// BenchmarkGrowth explains the outages of a dead node, each of whose pods is being moved.
func BenchmarkGrowth(b *testing.B) {
	growth.Compare(b, "a full node dies", 110, func(pods int) func() {
		w := plantest.New("node n1 not-ready", "node n2")
		var moves []move.Progress
		for i := range pods {
			pod, pv := fmt.Sprint("p-", i), fmt.Sprint("v", i)
			w.Add("volume "+pv, "pod "+pod+" on=n1 uses="+pv, "attached "+pv+" n1")
			moves = append(moves, move.Progress{Move: status.Move{Node: "n1", Step: status.Fencing, Pods: []string{"default/" + pod}, Volumes: []string{pv}}})
		}

		client := fake.NewSimpleClientset(w.Objects()...)
		caches := kubecache.NewInformers(client)
		idle := noLeader{nodestate.NewLeaseCache(caches.Coordination().V1().Leases().Informer().GetIndexer())}
		t, err := New(Config{
			Drivers: volume.ClusterDrivers(nil, nil), Health: idle, Leases: idle, Failover: idle,
			Operations: func() []move.Progress { return moves }, FenceWaits: func() []status.Wait { return nil },
			StopErasesDisks: localdisks.ErasedByPlatform, Client: client, Informers: caches, Clock: clock.RealClock{},
		})
		if err != nil {
			b.Fatal(err)
		}
		caches.Start(b.Context().Done())
		caches.WaitForCacheSync(b.Context().Done())

		return func() {
			if down := len(t.Now().Outages); down != pods {
				b.Fatalf("%d of %d pods are down", down, pods)
			}
		}
	})
}
