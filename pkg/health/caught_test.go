package health

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// broken panics at its first sweep and asks the other driver from then on.
type broken struct {
	*scripted
	sweeps int
}

func (b *broken) Sweep(ctx context.Context, handles []volume.Handle) (volume.Sweep, error) {
	b.sweeps++
	if b.sweeps == 1 {
		panic("a bug")
	}
	return b.scripted.Sweep(ctx, handles)
}

func TestPanicInASweepIsOneFailedSweep(t *testing.T) {
	b := &broken{scripted: &scripted{}}
	b.says(true, true, volReading(volume.DataLoss, "Lost"))
	run(t, func(c *Config) { c.Sweeper = b }, world(), func(r *rig) {
		r.sleep(2 * DefaultInterval)
		r.wantMetric("ha_sidecar_health_panics_total{} 1")
		r.wantMetric("ha_sidecar_volumes{state=DataLoss} 1")
	})
}

// An object of the wrong kind in the cache makes the lister panic.
func TestPanicAtOneObjectLeavesTheOthersAlone(t *testing.T) {
	var factory informers.SharedInformerFactory
	run(t, func(c *Config) { factory = c.Informers }, world(newLease("n2", t0)), func(r *rig) {
		r.driver.says(true, true)
		store := factory.Core().V1().PersistentVolumeClaims().Informer().GetStore()
		r.must(store.Add(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: v1.NamespaceDefault, Name: "claim-bad"}}))
		bad := newPod("bad", "n1", "bad", pathsLost)
		r.client.Add(bad)
		synctest.Wait()
		r.wantMetric("ha_sidecar_health_panics_total{} 1")

		r.setPod(newPod("p", "n1", "pv", pathsLost))
		r.wantVerdicts(unconfirmedOnN1)

		r.sleep(10 * DefaultInterval)
		if again := r.counted("ha_sidecar_health_panics_total"); again < 5 || again > 12 {
			t.Errorf("%v panics after ten sweeps, want about one more for each", again)
		}
		r.must(store.Delete(&v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: v1.NamespaceDefault, Name: "claim-bad"}}))
		time.Sleep(2 * DefaultInterval)
		before := r.counted("ha_sidecar_health_panics_total")
		time.Sleep(10 * DefaultInterval)
		if after := r.counted("ha_sidecar_health_panics_total"); after != before {
			t.Errorf("%v panics after the bad object was gone, want %v", after, before)
		}
	})
}

func TestPanicInALiveReadIsAFailedCheck(t *testing.T) {
	run(t, nil, world(), func(r *rig) {
		r.renew("n1")
		calls := 0
		r.react("get", "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
			if calls++; calls == 1 {
				panic("a bug")
			}
			return false, nil, nil
		})
		r.setPod(newPod("p", "n1", "pv", pathsLost))
		for range 6 {
			time.Sleep(DefaultConfirmAfter)
			r.renew("n1")
		}
		r.wantMetric("ha_sidecar_health_panics_total{} 1")
		r.wantMetric("ha_sidecar_health_checks_total{result=failed} 1")
		r.wantVerdicts(confirmedOnN1)
	})
}

// An entry that panics whenever it is due must not make the loop spin.
func TestStepPausesAfterAPanic(t *testing.T) {
	run(t, nil, world(), func(r *rig) {
		m := &Monitor{cfg: r.monitor.cfg, metrics: r.monitor.metrics, tracker: newTracker(rules{}), leases: newLeases(0)}
		m.current.Store(&snapshot{})
		wait := m.step(r.ctx, func() { panic("a bug") })
		if wait < panicPause {
			t.Errorf("step() = %v after a panic, want at least %v", wait, panicPause)
		}
	})
}
