package model

import (
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func (w *world) firstNodes(n int) (names []string) {
	for _, m := range w.machines[:n] {
		names = append(names, m.name)
	}
	return names
}

// loseCredentials is a failure that no reboot cures.
func loseCredentials(m *machine) {
	loseAPIServer(m)
	m.bootTime = 24 * time.Hour
}

func TestTrialsTouchNoPodWhenMostKubeletsLoseTheirCredentials(t *testing.T) {
	for name, tc := range map[string]struct {
		nodes int
		fail  func(*machine)
	}{
		"all":                           {6, loseAPIServer},
		"all, and no port is reachable": {6, func(m *machine) { m.filtered = true; loseAPIServer(m) }},
		"half":                          {3, loseAPIServer},
		"most, and they exit":           {4, stopKubelet},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{nodes: 6, defaultLimit: true, detachFence: true, noPower: true}, func(w *world) {
				w.each(w.autoscale, w.firstNodes(6)...)
				w.spreadRenewals()
				w.each(tc.fail, w.firstNodes(tc.nodes)...)
				w.run(9 * time.Minute)
				w.wantNothingStopped()
				if o := w.outageOf("db-1"); !o.Blocked {
					w.t.Errorf("the outage needs no action: %+v", o)
				}
			})
		})
	}
}

func TestTrialsStillRescueThePodsOfADeadMajority(t *testing.T) {
	for timeout, fail := range map[string]func(*machine){"1m": isolate, "0": stopKubelet} {
		play(t, setup{nodes: 3, defaultLimit: true, detachFence: true, noPower: true, flags: []string{"--reconnect-timeout=" + timeout}}, func(w *world) {
			w.each(fail, "n1", "n2")
			w.await("the pods run on the last node", 7*time.Minute, w.allRun)
		})
	}
}

func TestPodsOfADeadMinorityLeaveForNewNodesAfterTheCooldown(t *testing.T) {
	play(t, setup{nodes: 9, defaultLimit: true, detachFence: true, noPower: true}, func(w *world) {
		w.each(func(m *machine) { w.confineToZone(m); w.autoscale(m); isolate(m) }, "n1", "n2")
		w.run(cooldown)
		w.wantNothingStopped()
		w.await("the pods run on new nodes", 4*time.Minute, w.allRun)
	})
}

func TestEmptyNodesWithTheSameFaultKeepARunningMachineOn(t *testing.T) {
	play(t, setup{nodes: 9, defaultLimit: true}, func(w *world) {
		w.do(func() { w.keepWorkloads("db-1") })
		w.spreadRenewals()
		w.each(loseAPIServer, w.firstNodes(4)...)
		w.run(9 * time.Minute)
		w.wantNothingStopped()
	})
}

func TestNodeThatHasTimeToReturnDelaysNoLaterFailover(t *testing.T) {
	exits := func(_ *world, m *machine) { stopKubelet(m) }
	for name, tc := range map[string]struct {
		first func(*world, *machine)
		after time.Duration
	}{
		"early in its time to reconnect": {exits, time.Minute},
		"late in that time":              {exits, 90 * time.Second},
		"in its time to boot":            {func(w *world, m *machine) { m.bootTime = time.Hour; w.rebootGracefully(m, reportsShutdown) }, 3 * time.Minute},
	} {
		for _, fence := range []string{"power", "detach"} {
			t.Run(name+", "+fence, func(t *testing.T) {
				s := withEachFence[fence]
				s.nodes, s.fixedPlacement = 7, true
				play(t, s, func(w *world) {
					w.spreadRenewals()
					w.each(func(m *machine) { tc.first(w, m) }, "n1")
					w.run(tc.after)
					w.wantRescueAfter(isolate, "n2", monitorGrace, time.Minute)
					w.await("the pod of n1 runs too", 90*time.Second, w.allRun)
				})
			})
		}
	}
}

func TestCertificatesThatExpireInTurnTakeOneMachine(t *testing.T) {
	for name, s := range map[string]setup{"power": {}, "both": {detachFence: true}, "it stays off": {file: oneDevice + "powerOn: false\n"}} {
		t.Run(name, func(t *testing.T) {
			s.nodes, s.defaultLimit, s.fixedPlacement = 9, true, true
			play(t, s, func(w *world) {
				w.testPower("n8", true)
				for _, node := range []string{"n1", "n2", "n3"} {
					w.each(loseCredentials, node)
					w.run(3 * time.Minute)
				}
				if w.run(8 * time.Minute); w.count("off") != 1 {
					w.t.Errorf("%d machines were switched off", w.count("off"))
				}
			})
		})
	}
}

func TestKubeletsThatExitInTurnTakeOneMachine(t *testing.T) {
	for _, apart := range []time.Duration{3 * time.Minute, 7 * time.Minute} {
		t.Run(apart.String(), func(t *testing.T) {
			play(t, setup{nodes: 9, defaultLimit: true, fixedPlacement: true}, func(w *world) {
				for _, node := range []string{"n1", "n2", "n3"} {
					w.each(func(m *machine) {
						stopKubelet(m)
						m.bootTime = 24 * time.Hour
					}, node)
					w.run(apart)
				}

				w.run(8 * time.Minute)
				w.wantSwitched("off n1", "on n1")
			})
		})
	}
}

func TestRebootsThatAreDueTogetherKeepTheLimit(t *testing.T) {
	play(t, setup{nodes: 9, defaultLimit: true, detachFence: true, fixedPlacement: true, lag: map[string]time.Duration{"nodes": 2 * time.Second}}, func(w *world) {
		w.testPower("n8", true)
		w.writeFile(oneDevice + "powerOn: false")
		for _, node := range []string{"n1", "n2"} {
			w.each(loseCredentials, node)
			w.run(150 * time.Second)
		}
		w.writeFile(oneDevice) // Both waits begin at once.
		if w.run(8 * time.Minute); w.count("off") != 1 {
			w.t.Errorf("%d machines were switched off", w.count("off"))
		}
	})
}

func TestCauseThatTakesOneNodeAfterAnotherStopsAtTheMajority(t *testing.T) {
	for name, s := range map[string]setup{"detach": {detachFence: true, noPower: true}, "power": {file: oneDevice + "maxOffsPerHour: 9\n"}} {
		t.Run(name, func(t *testing.T) {
			s.nodes, s.defaultLimit, s.fixedPlacement = 6, true, true
			play(t, s, func(w *world) {
				for _, node := range []string{"n1", "n2", "n3"} {
					w.each(func(m *machine) { loseCredentials(m); stopKubelet(m) }, node)
					if !s.noPower {
						w.each(hangKubelet, node) // a sign of life would end the series after the first machine
					}
					w.run(3 * time.Minute)
				}
				w.run(6 * time.Minute)
				w.do(func() {
					if down := w.podsDown(); down.Len() != 1 || len(w.writersOf("db-3")) != 1 {
						w.t.Errorf("down are %v, want only db-3, which still writes", down)
					}
				})
			})
		})
	}
}

func TestEmptyNodeThatIsDownDelaysNoFailover(t *testing.T) {
	taint := func(key string) func(*world) {
		return func(w *world) {
			w.editNode("n3", func(node *v1.Node) { node.Spec.Taints = []v1.Taint{{Key: key, Effect: v1.TaintEffectNoSchedule}} })
		}
	}
	for name, tc := range map[string]struct {
		mark    func(*world)
		downFor time.Duration
	}{
		"for longer than the cooldown":  {func(*world) {}, 6 * time.Minute},
		"Karpenter removes it":          {taint("karpenter.sh/disrupted"), 0},
		"cluster-autoscaler removes it": {taint("ToBeDeletedByClusterAutoscaler"), time.Minute},
		"it is being deleted": {func(w *world) {
			w.editNode("n3", func(node *v1.Node) { node.Finalizers = []string{"example.com/drain"} })
			fakeapi.Delete[v1.Node](w.api, "", "n3")
		}, 20 * time.Second},
	} {
		for _, fence := range []string{"power", "detach"} {
			t.Run(name+", "+fence, func(t *testing.T) {
				s := withEachFence[fence]
				s.nodes, s.fixedPlacement = 7, true
				play(t, s, func(w *world) {
					w.do(func() { w.keepWorkloads("db-1") })
					w.spreadRenewals()
					w.each(func(m *machine) { tc.mark(w); isolate(m) }, "n3")
					w.run(tc.downFor)
					w.wantRescueAfter(hangKubelet, "n1", monitorGrace, time.Minute)
				})
			})
		}
	}
}

func TestHigherLimitDelaysNoSecondFailover(t *testing.T) {
	for _, nodes := range []int{5, 6, 8} {
		for _, flag := range []string{forRacks, "--max-failing-nodes=49%"} {
			t.Run(fmt.Sprint(nodes, strings.TrimPrefix(flag, "-")), func(t *testing.T) {
				play(t, setup{nodes: nodes, defaultLimit: true, detachFence: true, noPower: true, fixedPlacement: true, flags: []string{flag}}, func(w *world) {
					w.spreadRenewals()
					w.wantRescueAfter(hangKubelet, "n1", monitorGrace, time.Minute)
					w.wantRescueAfter(hangKubelet, "n2", monitorGrace, time.Minute)
				})
			})
		}
	}
}

func TestPodWithoutAFenceDelaysNoSecondFailover(t *testing.T) {
	play(t, withEachFence["detach"], func(w *world) {
		w.spreadRenewals()
		w.wantRescueAfter(isolate, "n0", monitorGrace, time.Minute) // files-0 stays
		w.wantRescueAfter(isolate, "n1", monitorGrace, time.Minute)
	})
}

func TestAttacherThatADrainHasStoppedKeepsNoPod(t *testing.T) {
	s := withEachFence["detach"]
	s.prepare, s.fixedPlacement = (*world).deployAttacher, true
	for name, then := range map[string]func(*world, *machine){"a reboot": (*world).reboot, "a shutdown": (*world).shutDown} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.spreadRenewals()
				w.each(func(m *machine) { m.bootTime = 4 * time.Minute; w.maintain(m, then) }, "n1")
				w.run(renewInterval)
				w.runWithoutPage(90 * time.Second)
				w.wantRescueAfter(hangKubelet, "n3", monitorGrace, time.Minute)
			})
		})
	}
}

func TestNodesThatReturnInTurnFromAMassFailureAreNotFenced(t *testing.T) {
	play(t, withEachFence["detach"], func(w *world) {
		w.spreadRenewals()
		w.each(loseAPIServer, w.firstNodes(5)...)
		w.run(7 * time.Minute)
		for _, node := range w.firstNodes(5) {
			w.each(func(m *machine) { m.cut, m.mute = false, true }, node) // It renews its Lease before it reports its status.
			w.run(10 * time.Second)
			w.each(w.reconnect, node)
		}
		w.await("all pods run", time.Minute, w.allRun)
		w.wantNothingStopped()
	})
}

func TestReplicaIsNotProtectedWhileALowerOrdinalIsStuck(t *testing.T) {
	play(t, setup{prepare: func(w *world) { w.addReplicas("db-set", "n1", "n2") }}, func(w *world) {
		w.testPower("n4", true)
		w.each(w.unplug, "n1")
		w.run(3 * time.Minute)
		if got := w.forecast("db-set-1").DeadNode; got.Protected() || !strings.Contains(got.Message, "db-set-0") {
			t.Errorf("the forecast is %+v", got)
		}
		w.cut("n2")
		w.run(4 * time.Minute)
		if o := w.outageOf("db-set-1"); !strings.Contains(o.Remedy, "db-set-0") {
			t.Errorf("the outage is %+v", o)
		}
	})
}

func TestPowerDeviceThatDoesNotAnswerDelaysNoSecondFailover(t *testing.T) {
	for pause, s := range map[time.Duration]setup{2 * time.Minute: {detachFence: true}, cooldown + time.Minute: {}} {
		s.defaultLimit, s.fixedPlacement = true, true
		play(t, s, func(w *world) {
			w.each(w.unplug, "n0") // Only the power fence could free files-0.
			w.run(pause)
			w.wantRescueAfter(hangKubelet, "n1", monitorGrace, time.Minute)
		})
	}
}
