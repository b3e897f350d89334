package failover

import (
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func (r *rig) wantPower(hasPodsToMove bool, off ...string) {
	r.t.Helper()
	r.awaitReconcile()
	if got, has := r.c.NodesWithOrder(plan.SwitchMachineOff), r.c.Plan().Nodes["n1"].HasPodsToMove; !slices.Equal(got, off) || has != hasPodsToMove || r.c.Plan().Nodes["n2"].HasPodsToMove {
		r.t.Fatalf("switches off %v, want %v; n1 has pods to move: %t, want %t", got, off, has, hasPodsToMove)
	}
}

func TestPodsAreSentOnlyOnceTheMachineIsOff(t *testing.T) {
	w := plantest.Hung()
	run(t, w, func(_ *testing.T, r *rig) {
		r.wantPower(false)
		r.health.set(w.ListVerdicts()...)
		r.wantSent("", 10*time.Minute)
		r.wantPower(true, "n1")
		r.wantEvents("Pod/db-0 Warning FailoverDelayed: Volume h-data (PersistentVolume data) is inaccessible from node n1, and its pods are not moved yet: PowerOff")
		fakeapi.Edit(r.client, "", "n1", func(node *v1.Node) {
			node.Status.NodeInfo.BootID = "boot-1"
			node.Spec.Taints = []v1.Taint{{Key: v1.TaintNodeOutOfService, Value: volume.PowerTaintValue("boot-1"), Effect: v1.TaintEffectNoExecute}}
		})
		r.wantSent("data", time.Second)
		r.wantPower(true)
		fakeapi.Delete[v1.Pod](r.client, "default", "db-0")
		r.wantPower(false)
	})
}

func TestOrderToSwitchOffWaitsForThePlanOfALeaseThatHasExpired(t *testing.T) {
	w := plantest.Hung()
	run(t, w, func(t *testing.T, r *rig) {
		r.health.set(w.ListVerdicts()...)
		r.wantPower(true, "n1")

		// No signal follows, as if the next plan took long.
		r.health.mu.Lock()
		r.health.overdue = []string{"n2"}
		r.health.mu.Unlock()
		if off := r.c.NodesWithOrder(plan.SwitchMachineOff); len(off) > 0 {
			t.Errorf("switches off %v by a plan that has not counted n2", off)
		}
	})
}

func TestControllerAsksForAPowerOffOnlyIfItEnforcesOne(t *testing.T) {
	for name, tc := range map[string]struct {
		world *plantest.World
		event string
		off   []string
	}{
		"observe":            {plantest.Hung("policy mode=observe"), "Pod/db-0 Warning FailoverWouldMove: would switch the machine off", nil},
		"an obstacle":        {plantest.Hung("obstacle n1"), "Pod/db-0 Warning FailoverRefused: is not switched off: it has no device", nil},
		"a pod waits, on n2": {plantest.Hung(plantest.Leftover, plantest.Successor), "Pod/db-0 Warning FailoverDelayed: PowerOff", []string{"n1"}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, tc.world, func(_ *testing.T, r *rig) {
				r.health.set(tc.world.ListVerdicts()...)
				r.wantPower(false, tc.off...)
				if tc.off == nil {
					r.wantEvents(tc.event)
				} else {
					r.wantEvents(tc.event, "VolumeAttachment/va-data-n1 Warning FailoverDelayed")
				}
			})
		})
	}
}
