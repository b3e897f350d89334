package statuscmd

import (
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
)

func TestFenceTestGoesToTheInstallationThatMovesThePods(t *testing.T) {
	lease := func(namespace, mode string, age time.Duration) []coordinationv1.Lease {
		l := coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: namespace}}
		l.Spec.HolderIdentity, l.Spec.RenewTime = new("pod"), new(metav1.NewMicroTime(time.Now().Add(-age)))
		coverage.Statement{Mode: mode}.Write(&l)
		return []coordinationv1.Lease{l}
	}
	cluster := lease("cluster", "enforce", 0)
	for name, c := range map[string]struct {
		clusters, sidecars []coordinationv1.Lease
		want               string
	}{
		"a sidecar that enforces":    {cluster, lease("driver", "enforce", 0), "driver"},
		"a sidecar that observes":    {cluster, lease("driver", "observe", 0), "driver"},
		"a sidecar without failover": {cluster, lease("driver", coverage.ModeOff, 0), "cluster"},
		"a sidecar that is gone":     {cluster, lease("driver", "enforce", 2*coverage.GoneAfter), "cluster"},
		"no cluster":                 {nil, lease("driver", coverage.ModeOff, 0), "driver"},
	} {
		if got := chooseLeases(c.clusters, c.sidecars); len(got) != 1 || got[0].Namespace != c.want {
			t.Errorf("%s: got %v, want the Lease in %s", name, got, c.want)
		}
	}
}
