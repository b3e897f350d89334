package model

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestDevicesAreCheckedHourly(t *testing.T) {
	prepare := func(w *world) {
		w.devices["n1"], w.devices["n2"] = refuses, readsOff
		w.editNode("n3", func(node *v1.Node) { node.Spec.ProviderID = "test://n4" })
		w.editNode("n5", func(node *v1.Node) { node.Spec.ProviderID = "" })
		w.powerOff(w.machine("n6"))
	}
	play(t, setup{nodes: 7, mode: plan.ModeObserve, file: oneDevice + "- {node: n99, agent: sh}", prepare: prepare}, func(w *world) {
		w.run(statusInterval - time.Minute)
		for state, want := range map[string]float64{"ok": 1, "unreachable": 1, "reads-off": 1, "refused": 2, "no-device": 1, "unchecked": 1} {
			w.wantGauge("ha_sidecar_power_nodes", want, state)
		}
		w.wantGauge("ha_sidecar_power_calls_total", float64(w.count("status n1")), "status", "failed")
		w.wantEvent("n1 "+powerfence.EventDeviceUnreachable, "no answer")
		w.wantEvent("n2 " + powerfence.EventDeviceReadsOff)
		w.wantEvent("n3 "+powerfence.EventDeviceRefused, "same power device as node n4")
		w.wantEvent(clusterLease+" "+powerfence.EventNodeUnknown, "n99")
		w.wantEvent(clusterLease+" "+powerfence.EventDeviceMissing, "n5")
		if events := w.eventsWith(" Power", "Device"); len(events) != 5 || w.nodes["n2"].Annotations[powerfence.AnnotationReadsOff] != "sh" {
			t.Errorf("events %q, and annotations %v of n2", events, w.nodes["n2"].Annotations)
		}

		w.do(func() { clear(w.devices) })
		w.run(2 * time.Minute)
		w.wantGauge("ha_sidecar_power_nodes", 3, "ok")
		if calls := w.count("status n0"); calls != 2 || len(w.nodes["n2"].Annotations) > 0 {
			t.Errorf("%d calls in an hour, and annotations %v of n2", calls, w.nodes["n2"].Annotations)
		}
		w.wantSwitched()
	})
}

func TestDeviceThatReadARunningNodeAsOffIsNotUsedByTheNextLeader(t *testing.T) {
	play(t, setup{prepare: func(w *world) { w.devices["n0"] = readsOff }}, func(w *world) {
		w.run(30 * time.Second)
		w.do(func() { w.kill(time.Minute) })
		w.cut("n0")
		w.run(2 * time.Minute)
		w.wantSwitched()
		w.wantEvent("NoPowerFence", powerfence.AnnotationReadsOff)
	})
}

func TestMachineThatStopsDuringTheCheckIsNoWrongDevice(t *testing.T) {
	for name, restart := range map[string]func(*world, *machine){"it stays off": func(*world, *machine) {}, "it starts again": (*world).powerOn} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{idle: true, mode: plan.ModeObserve}, func(w *world) {
				m := w.machine("n0")
				w.do(func() { w.powerOff(m); w.startLeader(); m.bootTime = time.Second })
				w.run(3 * time.Second)
				w.do(func() { restart(w, m) })
				w.run(time.Minute)
				if events := w.eventsWith(powerfence.EventDeviceReadsOff); len(events) > 0 || w.count("status n0") == 0 {
					t.Errorf("events %q after calls %q", events, w.calls)
				}
			})
		})
	}
}

func TestAgentThatIgnoresAParameterSwitchesNothingOffUntilItIsCorrected(t *testing.T) {
	misspelt := strings.Replace(oneDevice, "plug:", "system_uri: one, plug:", 1)
	ignores := func(context.Context, action) error { return errUnknownParameter }
	play(t, setup{file: misspelt, prepare: func(w *world) { w.devices["n0"] = ignores }}, func(w *world) {
		w.cut("n0")
		w.run(time.Minute)
		w.wantSwitched()
		w.wantEvent("NoPowerFence", "does not know one of its parameters")
		w.do(func() { clear(w.devices) })
		w.writeFile(strings.Replace(misspelt, "system_uri", "systems_uri", 1))
		w.awaitTaint("n0")
	})
}

func TestChangedFileIsUsedAndChecked(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.writeFile(strings.Replace(oneDevice, `plug: "`, `plug: "pdu-`, 1))
		w.await("the new devices are checked", reloadInterval+2*time.Second, func() bool { return w.count("status pdu-") == len(w.machines) })
		w.cut("n0")
		w.awaitTaint("n0")
		w.wantSwitched("off pdu-n0")
	})
}

func TestBadChangeKeepsTheLastGoodFile(t *testing.T) {
	for event, change := range map[string]func(*world){
		"line 3: an entry needs an agent": func(w *world) { w.writeFile(oneDevice + "- node: n1\n") },
		"no such file":                    func(w *world) { check(os.Remove(w.path)) },
	} {
		t.Run(event, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				change(w)
				w.cut("n0")
				w.awaitTaint("n0")
				w.wantGauge("ha_sidecar_power_config_invalid", 1)
				if got := w.problem("PowerConfigInvalid"); !strings.Contains(got, event) {
					t.Errorf("problem %q", got)
				}
				if events := w.eventsWith(clusterLease+" "+powerfence.EventConfigInvalid, event); len(events) != 1 {
					t.Errorf("events %q, want one", events)
				}
				w.writeFile(oneDevice)
				w.run(reloadInterval)
				w.wantGauge("ha_sidecar_power_config_invalid", 0)
			})
		})
	}
}

func TestDeadNodeIsNamedAlthoughNoPodIsDown(t *testing.T) {
	play(t, onlyDetach, func(w *world) {
		w.each(w.shutDown, "n1")
		w.run(time.Hour)

		in := w.status().Instance
		dead := slices.DeleteFunc(in.Nodes, func(n status.Node) bool { return n.NotReadySince.IsZero() })
		if len(dead) != 1 || dead[0].Name != "n1" || time.Since(dead[0].NotReadySince) < 59*time.Minute {
			t.Errorf("the nodes that are not Ready are %+v", dead)
		}
	})
}
