package model

import (
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// withEachFence has the default limit and timers, except for the setting in a name.
var withEachFence = map[string]setup{
	"power":              {defaultLimit: true},
	"detach":             {defaultLimit: true, detachFence: true, noPower: true},
	"both, by the Lease": {defaultLimit: true, detachFence: true, commonFlags: []string{byLease}},
	"network":            {defaultLimit: true, sidecar: true, idle: true, storageFence: classfence.Network},
}

// wantNothingStopped fails if ha-sidecar has switched a machine, or has fenced, evicted or deleted a pod.
func (w *world) wantNothingStopped() {
	w.t.Helper()
	w.wantSwitched()
	w.do(func() {
		if w.storage.fences+w.evictions+w.forced.Len() > 0 {
			w.t.Errorf("%d fences, %d evictions, %d forced deletions", w.storage.fences, w.evictions, w.forced.Len())
		}
	})
}

// wantRescueAfter fails a node just after a renewal, and compares how long its first pod is down.
func (w *world) wantRescueAfter(fail func(*machine), node string, least, most time.Duration) {
	w.t.Helper()
	began := time.Now()
	w.each(func(m *machine) { w.renew(m); fail(m) }, node)
	w.await("the pod of "+node+" runs elsewhere", most, func() bool { return w.runsWell(firstPodOf(node)) })
	if took := time.Since(began); took < least {
		w.t.Errorf("the pod has moved after %v, want at least %v", took, least)
	}
}

func TestNodeThatShowsLifeHasTimeToReconnect(t *testing.T) {
	for fence, s := range withEachFence {
		t.Run(fence, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.spreadRenewals()
				for _, interrupt := range []func(*machine){loseAPIServer, stopKubelet} {
					for _, lasts := range []time.Duration{55 * time.Second, 95 * time.Second} {
						w.each(interrupt, "n1")
						w.run(lasts)
						w.each(w.reconnect, "n1")
						w.run(renewInterval)
					}
				}
				w.wantNothingStopped()
			})
		})
	}
}

func TestWhatThePortShowsSetsTheWait(t *testing.T) {
	for name, tc := range map[string]struct {
		fail  func(*machine)
		flags []string
		after time.Duration
	}{
		"it is silent":           {fail: isolate, after: monitorGrace},
		"it cannot be checked":   {fail: func(m *machine) { m.filtered = true; loseAPIServer(m) }, after: monitorGrace},
		"the kubelet hangs":      {fail: hangKubelet, after: monitorGrace},
		"the kubelet has exited": {fail: stopKubelet, after: monitorGrace + time.Minute},
		"the kubelet answers":    {fail: loseAPIServer, after: monitorGrace + time.Minute},
		"no timeout":             {loseAPIServer, []string{"--reconnect-timeout=0"}, monitorGrace},
		"a longer timeout":       {loseAPIServer, []string{"--reconnect-timeout=3m"}, monitorGrace + 3*time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{defaultLimit: true, detachFence: true, flags: tc.flags}, func(w *world) {
				w.spreadRenewals()
				w.wantRescueAfter(tc.fail, "n1", tc.after, tc.after+renewInterval)
			})
		})
	}
}

func TestLongerOfTheReconnectTimeoutAndThePowerDelayHolds(t *testing.T) {
	for delay, wait := range map[string]time.Duration{"30s": time.Minute, "90s": 90 * time.Second} {
		play(t, setup{file: oneDevice + "delay: " + delay + "\n"}, func(w *world) {
			w.spreadRenewals()
			w.wantRescueAfter(loseAPIServer, "n1", monitorGrace+wait, monitorGrace+wait+15*time.Second)
		})
	}
}

func TestPortThatFallsSilentEndsTheWait(t *testing.T) {
	play(t, withEachFence["detach"], func(w *world) {
		w.spreadRenewals()
		w.each(loseAPIServer, "n1")
		w.run(55 * time.Second)
		if took := w.timeToMove("n1"); took > 25*time.Second {
			t.Errorf("the pod moves %v after the silence", took)
		}
	})
}

func TestMachineThatReadsOffEndsALongWait(t *testing.T) {
	play(t, setup{flags: []string{"--reconnect-timeout=5m"}}, func(w *world) {
		w.testPower("n4", true)
		w.each(stopKubelet, "n1")
		w.run(150 * time.Second)
		w.each(w.shutDown, "n1")
		w.await("the pod runs elsewhere", 20*time.Second, w.allRun)
	})
}

func TestFewLostProbesDoNotEndTheWait(t *testing.T) {
	play(t, withEachFence["detach"], func(w *world) {
		w.spreadRenewals()
		w.each(loseAPIServer, "n1")
		w.run(40 * time.Second)
		for range 5 {
			w.each(isolate, "n1")
			w.run(9 * time.Second)
			w.each(func(m *machine) { m.isolated = false }, "n1")
			w.run(2 * time.Second)
		}
		w.wantNothingStopped()
	})
}

func TestNewLeaderStartsTheWaitToReconnectAgain(t *testing.T) {
	// With the shorter grace, the new leader could confirm the failure before it has sent a TLS hello.
	for _, grace := range []string{"20s", "3s"} {
		play(t, setup{flags: []string{"--lease-grace=" + grace, "--hold-off=1s"}}, func(w *world) {
			w.spreadRenewals()
			w.each(func(m *machine) { w.renew(m); loseAPIServer(m) }, "n1")
			w.run(100 * time.Second)
			w.do(func() { w.kill(0) })
			w.run(time.Minute)
			w.wantNothingStopped()
			w.await("the pod runs elsewhere", 30*time.Second, w.allRun)
		})
	}
}

func TestLostPathDoesNotShortenTheWaitToReconnect(t *testing.T) {
	play(t, withEachFence["network"], func(w *world) {
		w.do(func() { w.addWorkload("db-healthy", "n1", blockDriver); w.addBudget("db-1") })
		w.spreadRenewals()
		w.each(breakMount, "n1")
		w.run(3 * time.Minute)
		w.each(loseAPIServer, "n1")
		w.run(90 * time.Second)
		w.wantNothingStopped()
	})
}

func TestWaitToReconnectIsShownAndDoesNotPage(t *testing.T) {
	play(t, withEachFence["power"], func(w *world) {
		w.spreadRenewals()
		w.each(stopKubelet, "n1")
		w.run(time.Minute)
		if o := w.outageOf("db-1"); o.Reason != string(move.AwaitingReconnect) || o.NextBy.IsZero() {
			t.Errorf("the outage is %+v", o)
		}
		w.runWithoutPage(70 * time.Second)
	})
}

func TestMachineThatAnnouncedItsRebootIsNotSwitchedOff(t *testing.T) {
	for _, fence := range []string{"power", "both, by the Lease"} {
		for _, reports := range []lastReport{reportsShutdown, reportsPods} {
			t.Run(fmt.Sprint(fence, " ", reports), func(t *testing.T) {
				play(t, withEachFence[fence], func(w *world) {
					w.spreadRenewals()
					w.each(func(m *machine) { m.bootTime = 3 * time.Minute; w.rebootGracefully(m, reports) }, "n0")
					w.run(20 * time.Second)
					w.do(func() { w.kill(0) }) // as if the leader had run there
					w.await("the node is back", 4*time.Minute, w.isWhole)
					w.wantSwitched()
				})
			})
		}
	}
}

func TestPodsLeaveANodeThatAnnouncedItsShutdown(t *testing.T) {
	neverBoots := func(w *world, m *machine) { m.bootTime = time.Hour; w.rebootGracefully(m, reportsShutdown) }
	for name, tc := range map[string]struct {
		fence    string
		goDown   func(*world, *machine)
		after    time.Duration
		switched int
	}{
		"it reads off":     {"power", func(w *world, m *machine) { w.shutDownGracefully(m, reportsShutdown) }, monitorGrace, 0},
		"it does not boot": {"power", neverBoots, 5 * time.Minute, 1},
		"a storage fence":  {"detach", neverBoots, monitorGrace, 0},
		"its shutdown hangs": {"detach", func(w *world, m *machine) {
			w.announceShutdown(m, reportsShutdown, func(m *machine) { m.shutdown = nil; stopKubelet(m) })
		}, monitorGrace, 0},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, withEachFence[tc.fence], func(w *world) {
				w.spreadRenewals()
				w.each(func(m *machine) { w.renew(m); tc.goDown(w, m) }, "n1")
				w.run(tc.after - time.Second)
				w.wantNothingStopped()
				if w.await("the pod runs elsewhere", 20*time.Second, w.allRun); w.count("off") != tc.switched {
					t.Errorf("the calls are %q", w.calls)
				}
			})
		})
	}
}

func TestAnnouncementOfAnEarlierBootDelaysNoFence(t *testing.T) {
	play(t, withEachFence["power"], func(w *world) {
		w.each(func(m *machine) { w.rebootGracefully(m, reportsShutdown) }, "n1")
		w.run(time.Minute)
		w.wantRescueAfter(hangKubelet, "n1", monitorGrace, time.Minute)
	})
}

func TestStatusWarnsOfANodeThatCanShowNoLife(t *testing.T) {
	play(t, setup{prepare: func(w *world) { w.machine("n1").filtered = true }}, func(w *world) {
		w.spreadRenewals()
		if got := w.problem(status.ProbeBlocked); !strings.Contains(got, "no time to reconnect before a fence: n1") {
			t.Errorf("the problem is %q", got)
		}
	})
}

func TestMachineThatItsAutoscalerHasStoppedGetsNoPowerOff(t *testing.T) {
	for name, tc := range map[string]struct {
		goDown func(*world, *machine)
		offs   int
	}{
		"it is stopped": {(*world).shutDown, 0},
		"it hangs":      {func(_ *world, m *machine) { isolate(m) }, 1},
	} {
		for _, taint := range []v1.Taint{chosenForScaleDown, disruptedByKarpenter} {
			t.Run(name+"/"+taint.Key, func(t *testing.T) {
				play(t, withEachFence["power"], func(w *world) {
					w.spreadRenewals()
					w.wantRescueAfter(func(m *machine) { w.taintNode(m, taint); tc.goDown(w, m) }, "n1", monitorGrace, 70*time.Second)
					if w.count("off") != tc.offs {
						t.Errorf("the calls are %q", w.calls)
					}
				})
			})
		}
	}
}

func TestLateSuccessorGetsItsVolumeAtOnce(t *testing.T) {
	for _, late := range []time.Duration{time.Minute, 70 * time.Second, 80 * time.Second} {
		t.Run(late.String(), func(t *testing.T) {
			play(t, withEachFence["power"], func(w *world) {
				w.spreadRenewals()
				w.each(func(m *machine) { w.confineToZone(m); w.drain(m); w.shutDown(m); w.forceDelete("db-1") }, "n1")
				w.run(late)
				w.do(func() { w.editPod("db-1", func(pod *v1.Pod) { pod.Spec.NodeName = "n3"; setScheduled(pod) }) })
				w.await("the pod runs elsewhere", 10*time.Second, w.allRun)
			})
		})
	}
}

func TestNodeThatReturnsDuringACallIsNotToBeConfirmedOff(t *testing.T) {
	play(t, withEachFence["power"], func(w *world) {
		w.spreadRenewals()
		w.each(func(m *machine) { isolate(m); w.devices[m.name] = hangs }, "n1")
		w.await("the third call begins", 4*time.Minute, func() bool { return w.count("off") == 3 })
		w.each(func(m *machine) { m.ailments = ailments{} }, "n1")
		w.run(40 * time.Second)
		if report := fmt.Sprintf("%+v", w.status()); strings.Contains(report, "confirm-off n1") {
			t.Errorf("the status is %s", report)
		}
	})
}
