package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// misled has n0 tainted while it runs, and n1 off in its place.
func misled(t *testing.T, scenario func(*world)) {
	t.Helper()
	play(t, fences["wrong machine"].setup, func(w *world) {
		w.do(func() { w.stalled = true }) // so that only the stop can switch n1 on
		w.cut("n0")
		w.awaitTaint("n0")
		scenario(w)
	})
}

func TestNodeThatOutlivesItsOffStopsAllFencing(t *testing.T) {
	misled(t, func(w *world) {
		w.do(func() { w.reconnect(w.machine("n0")) })
		w.await("the stop, without taint, and with the other machine on", 3*time.Second, func() bool {
			return w.isStopped() && !w.isTainted("n0") && w.machine("n1").on
		})
		w.wantEvent("n0 "+powerfence.EventStopped, "two nodes may have written", "delete ConfigMap ns/"+powerfence.StopConfigMap)
		w.finish()
		w.wantGauge("ha_sidecar_power_fencing_stopped", 1)

		w.do(func() { w.kill(0) })
		w.cut("n2")
		w.run(2 * time.Minute)
		w.wantSwitched("off n0", "on n0")
		w.wantEvent("NoPowerFence", "all power fencing is stopped")

		w.do(func() { fakeapi.Delete[v1.ConfigMap](w.api, namespace, powerfence.StopConfigMap) })
		w.awaitTaint("n2")
		w.wantGauge("ha_sidecar_power_fencing_stopped", 0)
	})
}

func TestRenewalsAloneOnlySuspendFencing(t *testing.T) {
	misled(t, func(w *world) {
		w.do(func() { w.machine("n0").cut, w.machine("n0").mute = false, true })
		w.run(3 * time.Minute)
		w.wantEvent(powerfence.EventNotBack, "has not reported its boot ID")
		w.wantSwitched("off n0")
		if w.isStopped() {
			t.Error("fencing is stopped before the old boot has reported")
		}
		w.do(func() { w.reconnect(w.machine("n0")) })
		w.await("the stop", 3*time.Second, w.isStopped)
	})
}

func TestTaintStaysUntilTheStopIsStored(t *testing.T) {
	misled(t, func(w *world) {
		w.do(func() {
			w.intercept = func(op operation) error {
				if op.object == "configmaps" {
					return errCut
				}
				return op.perform()
			}
			w.reconnect(w.machine("n0"))
		})
		w.run(time.Minute)
		w.wantSwitched("off n0") // nor is n1 fenced meanwhile
		w.wantEvent(powerfence.EventCallFailed, "creating ConfigMap")
		if !w.isTainted("n0") {
			t.Error("the only evidence for the next leader is gone")
		}
		w.finish()
	})
}

func TestHonestDeviceStopsNothing(t *testing.T) {
	for name, scenario := range map[string]func(*world, *machine){
		"the new boot renews before it reports": func(w *world, m *machine) {
			w.awaitCall("on n0")
			w.do(func() { m.mute = true })
			w.await("a renewal", time.Minute, func() bool { return m.started })
			w.run(4 * bootReportedWithin)
		},
		"a renewal lands after the off": func(w *world, m *machine) {
			w.do(func() { w.stalled = true })
			w.awaitTaint("n0")
			w.do(func() { w.renew(m) })
			w.run(time.Minute)
		},
		"a new boot reports before the taint": func(w *world, m *machine) {
			w.onOperation("status", 1, func(op operation) error {
				defer w.do(func() { w.powerOn(m); w.reconnect(m) })
				return op.perform()
			})
			w.run(2 * time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.cut("n0")
				scenario(w, w.machine("n0"))
				w.finish()
			})
		})
	}
}

// A kubelet can write the annotations of its Node.
func TestRecordOfARunningNodeIsRemoved(t *testing.T) {
	for _, value := range []string{
		`{"phase":"Off","bootID":"n0-boot0"}`, `{"phase":"On","bootID":"n0-boot0"}`, `{"phase":"Off","bootID":"other"}`, `{"phase":"Later"}`, `{`, `null`,
	} {
		t.Run(value, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.do(func() { w.annotate("n0", powerfence.AnnotationRecord, value) })
				w.finish()
				if w.count("off") > 0 || w.taints > 0 {
					t.Errorf("calls %q and %d taints", w.calls, w.taints)
				}
			})
		})
	}
}
