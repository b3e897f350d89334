package model

import (
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const byLease, forRacks = "--node-failure=lease", "--max-silent-nodes=49%"

var quickest = []string{byLease, forRacks}

// mayFenceEarly reports whether the quickest settings allow a power-off: the machine is silent, and most others work or
// its device has read it as off (ADR 49).
func (w *world) mayFenceEarly(m *machine) bool {
	working := slices.DeleteFunc(slices.Clone(w.machines), w.isFailing)
	const probedWithin = 3 * time.Second
	isSilent := time.Since(m.unansweredAt) < probedWithin && time.Since(m.renewed) > m.renewInterval()
	readsOff := !m.on && m.readOffAt.After(m.renewed)
	gone := isSilent && (2*len(working) > len(w.machines) || readsOff)
	return w.silenceToFail() > 0 && gone && !w.carriesControlPlane(m) && !w.isStopped()
}

// each changes some machines at one instant.
func (w *world) each(change func(*machine), names ...string) {
	w.do(func() {
		for _, name := range names {
			change(w.machine(name))
		}
	})
}

func isolate(m *machine) { m.cut, m.isolated = true, true }

// spreadRenewals lets the kubelets renew their Leases in different seconds.
func (w *world) spreadRenewals() {
	w.do(func() {
		for i, m := range w.machines {
			m.renewAt = m.renewAt.Add(-time.Duration(3*i%10) * time.Second)
		}
	})
	w.run(3 * renewInterval)
}

func TestMachineThatReadsOffIsLeftAtOnceAndStaysOff(t *testing.T) {
	for name, s := range map[string]setup{"alone": {}, "beside a sidecar": {sidecar: true}} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.testPower("n4", true)
				w.each(w.shutDown, "n0")
				w.await("the pods run elsewhere", 25*time.Second, w.allRun)
				w.run(3 * time.Minute)
				w.wantEvent("n0 PowerStaysOff", "Start it yourself")
				w.finish()
				w.wantSwitched()
			})
		})
	}
}

func TestMachinesThatReadOffNeedNoLimitAndStayOff(t *testing.T) {
	for name, tc := range map[string]struct {
		leaderDies bool
		within     time.Duration
	}{"the leader lives": {false, 25 * time.Second}, "the leader dies too": {true, 45 * time.Second}} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{nodes: 9, flags: limitOfOne}, func(w *world) {
				w.testPower("n8", true)
				w.spreadRenewals()
				if w.each(w.shutDown, "n0", "n1", "n2"); tc.leaderDies {
					w.do(func() { w.kill(15 * time.Second) })
				}
				w.await("the pods run elsewhere", tc.within, w.allRun)
				w.run(3 * time.Minute)
				w.wantSwitched()
				w.wantEvent("n1 PowerStaysOff", "Start it yourself")
				w.finish()
			})
		})
	}
}

func TestAnswerOffAloneTaintsNoNode(t *testing.T) {
	for name, scenario := range map[string]func(*world){
		"the device is not proven": func(w *world) { w.run(time.Minute); w.each(isolate, "n0") },
		"the port answers":         func(w *world) { w.testPower("n4", true); w.cut("n0") },
		"the device has not read this boot as on": func(w *world) {
			w.testPower("n4", true)
			w.each(func(m *machine) { w.devices["n0"], m.bootTime = refuses, time.Second; w.reboot(m) }, "n0")
			w.run(time.Minute)
			w.each(isolate, "n0")
		},
		"the node is paused": func(w *world) {
			w.testPower("n4", true)
			w.each(func(m *machine) { w.annotate(m.name, volume.AnnotationPaused, "repair"); w.shutDown(m) }, "n0")
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				scenario(w)
				w.do(func() { w.devices["n0"] = readsOff })
				if w.run(70 * time.Second); w.taints > 0 {
					t.Error("the node was tainted")
				}
			})
		})
	}
}

func TestSilentRackIsFencedWithinHalfAMinute(t *testing.T) {
	for name, s := range map[string]setup{"power": {}, "a sidecar": {sidecar: true, idle: true, storageFence: classfence.Detach}} {
		t.Run(name, func(t *testing.T) {
			s.nodes, s.commonFlags = 9, quickest
			play(t, s, func(w *world) {
				w.spreadRenewals()
				w.each(isolate, "n1", "n2", "n3", "n4")
				w.await("the pods run elsewhere", 32*time.Second, w.allRun)
				w.finish()
			})
		})
	}
}

func TestSilentNodesKeepTheUsualWaitAndLimitByDefault(t *testing.T) {
	play(t, setup{nodes: 9}, func(w *world) {
		w.spreadRenewals()
		w.each(isolate, "n1")
		w.run(35 * time.Second)
		w.each(w.reconnect, "n1")
		w.run(renewInterval)
		w.each(isolate, "n1", "n2", "n3")
		w.run(2 * time.Minute)
		w.wantEvent("failover.maxSilentNodes")
		w.wantSwitched()
	})
}

func TestNodeThatOutlivesAnEarlyPowerOffStopsAllFencing(t *testing.T) {
	play(t, setup{commonFlags: quickest, prepare: func(w *world) { w.devices["n0"], w.lying = pretends(), true }}, func(w *world) {
		w.spreadRenewals()
		w.each(isolate, "n0")
		w.awaitTaint("n0")
		if w.run(5 * time.Second); w.isStopped() || w.nodes["n0"].Status.Conditions[0].Status != v1.ConditionTrue {
			t.Fatal("want the taint on a Ready node, and no stop yet")
		}
		w.each(w.reconnect, "n0")
		w.await("power fencing stops", 5*time.Second, w.isStopped)
	})
}

func TestQuickestSettingsFenceNoMachineThatWorks(t *testing.T) {
	stall := func(w *world, names ...string) {
		w.cut(names...)
		w.run(35 * time.Second)
		w.each(w.reconnect, names...)
	}
	filter := func(m *machine) { m.filtered = true }
	for name, tc := range map[string]struct {
		filtered []string
		scenario func(*world)
	}{
		"an API outage": {scenario: func(w *world) {
			w.do(func() { w.setAPIDown(true) })
			w.run(3 * time.Minute)
			w.do(func() { w.setAPIDown(false) })
		}},
		"each kubelet restarts": {scenario: func(w *world) {
			for _, m := range w.machines {
				stall(w, m.name)
			}
		}},
		"Leases come late for half an hour": {scenario: func(w *world) {
			for range 52 {
				stall(w, "n0")
			}
		}},
		"the leader is in the minority": {scenario: func(w *world) { w.each(isolate, "n0", "n1", "n2"); w.run(2 * time.Minute); stall(w, "n0", "n1", "n2") }},
		"the leader reaches a minority": {scenario: func(w *world) { w.each(filter, "n0", "n1", "n2"); stall(w, "n0") }},
		"a policy blocks the probe":     {[]string{"n0", "n1", "n2", "n3", "n4"}, func(w *world) { stall(w, "n0") }},
		"a policy blocks it for one node": {[]string{"n0"}, func(w *world) {
			if w.problem(status.ProbeBlocked) == "" {
				w.t.Error("status does not warn")
			}
			stall(w, "n0")
			stall(w, "n0")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{commonFlags: quickest, idle: true}, func(w *world) {
				w.each(filter, tc.filtered...)
				w.do(w.startLeader)
				w.spreadRenewals()
				tc.scenario(w)
				w.run(time.Minute)
				w.wantSwitched()
			})
		})
	}
}

func TestExpiringCertificatesTakeNoMoreMachinesWithTheQuickestSettings(t *testing.T) {
	play(t, setup{nodes: 9, commonFlags: quickest}, func(w *world) {
		w.testPower("n8", true)
		for _, m := range w.machines[:maxFailing+2] {
			w.each(loseCredentials, m.name)
			w.run(2 * time.Minute)
		}
		w.wantSwitched("off n0", "on n0", "off n1", "on n1")
	})
}

// Its silence makes the node overdue before the grace has passed.
func TestSilentNodeThatIsGivenUpEarlyGetsTheLeaseGrace(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.run(time.Minute)
		w.each(w.renew, "n0")
		w.each(isolate, "n0")
		w.do(func() { w.setReady("n0", v1.ConditionUnknown) })
		w.run(13 * time.Second)
		w.each(w.renew, "n1", "n2", "n3", "n4")
		w.run(6 * time.Second)
		w.each(w.reconnect, "n0")
		w.run(time.Minute)
		w.wantSwitched()
	})
}
