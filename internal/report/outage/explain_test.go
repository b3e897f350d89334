package outage

import (
	"strings"
	"testing"

	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/localdisks"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// waitOfAMove returns what status shows for a pod on a dead node, whose move has reached a step.
func waitOfAMove(t *testing.T, drivers volume.Drivers, step status.Step, lastError string) status.Wait {
	t.Helper()
	w := plantest.New("node n1 not-ready", "node n2", "volume data", "pod db-0 on=n1 uses=data", "attached data n1")
	moves := []move.Progress{{Move: status.Move{Node: "n1", Step: step, Message: lastError, Pods: []string{"default/db-0"}, Volumes: []string{"data"}}}}

	client := fake.NewSimpleClientset(w.Objects()...)
	caches := kubecache.NewInformers(client)
	idle := noLeader{nodestate.NewLeaseCache(caches.Coordination().V1().Leases().Informer().GetIndexer())}
	tracker, err := New(Config{
		Drivers: drivers, Health: idle, Leases: idle, Failover: idle,
		Operations: func() []move.Progress { return moves }, FenceWaits: func() []status.Wait { return nil },
		StopErasesDisks: localdisks.ErasedByPlatform, Client: client, Informers: caches, Clock: clock.RealClock{},
	})
	if err != nil {
		t.Fatal(err)
	}
	caches.Start(t.Context().Done())
	caches.WaitForCacheSync(t.Context().Done())

	waits := tracker.Now().Waits
	if len(waits) != 1 || waits["default/db-0"].Reason != string(step) {
		t.Fatalf("the waits are %+v", waits)
	}
	return waits["default/db-0"]
}

func TestRemedyOfASidecarsSilentFenceNamesTheEarlierAttach(t *testing.T) {
	sidecar := volume.OneDriver(plantest.Driver)
	for name, c := range map[string]struct {
		drivers   volume.Drivers
		step      status.Step
		lastError string
		want      bool
	}{
		"a sidecar's fence without an error": {sidecar, status.Fencing, "", true},
		"a fence that the driver refuses":    {sidecar, status.Fencing, "PermissionDenied", false},
		"a later step":                       {sidecar, status.Deleting, "", false},
		"ha-sidecar cluster":                 {volume.ClusterDrivers(nil, nil), status.Fencing, "", false},
	} {
		if remedy := waitOfAMove(t, c.drivers, c.step, c.lastError).Remedy; strings.Contains(remedy, "no earlier attach") != c.want {
			t.Errorf("%s: the remedy is %q", name, remedy)
		}
	}
}
