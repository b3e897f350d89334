package model

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// By default, vCenter locks an account after five failed logins in 180 s.
func TestWrongCredentialLocksNoAccountAndItsCorrectionWorksAtOnce(t *testing.T) {
	play(t, onVMs(strings.ReplaceAll(rightVMs, "Canary7x", revokedSecret)), func(w *world) {
		w.run(3 * time.Minute)
		w.writeFile(strings.ReplaceAll(rightVMs, "Canary7x", "Another"+revokedSecret))
		w.run(time.Minute)
		w.cut("n0")
		w.run(6 * time.Minute)
		w.do(func() {
			for i, at := range w.failedLogins {
				if i >= 4 && at.Sub(w.failedLogins[i-4]) <= 180*time.Second {
					t.Errorf("the account is locked by the logins at %v", w.failedLogins[i-4:i+1])
				}
			}
			if last := slices.MaxFunc(w.failedLogins, time.Time.Compare); time.Since(last) > 5*time.Minute {
				t.Errorf("the credential was last tried at %v", last)
			}
		})
		w.wantProblem(status.PowerDeviceUnreachable, "n1")
		w.writeFile(rightVMs)
		w.await("n0 is tainted", time.Minute, func() bool { return w.isTainted("n0") })
	})
}

func TestPasswordThatIsChangedAtThePlatformCostsTwoLoginsInARow(t *testing.T) {
	for _, refusalTakes := range []time.Duration{time.Second, 8 * time.Second} {
		t.Run(refusalTakes.String(), func(t *testing.T) {
			play(t, onVMs(rightVMs), func(w *world) {
				w.run(time.Minute)
				w.do(func() { w.refusesLoginsAfter = refusalTakes })
				w.await("the hourly check has begun", 70*time.Minute, func() bool { return len(w.failedLogins) > 0 })

				w.run(3 * time.Minute)
				w.await("at most two logins have failed", 0, func() bool { return len(w.failedLogins) <= 2 })
			})
		})
	}
}

func TestDelayThatKubernetesMayOvertakeGetsAWarning(t *testing.T) {
	for delay, warns := range map[string]bool{"2m": false, "270s": true, "5m": true, "1h": true} {
		play(t, setup{file: oneDevice + "delay: " + delay + "\n"}, func(w *world) {
			w.run(time.Minute)
			if got := w.problem(status.PowerDelayTooLong); strings.Contains(got, "two writers") != warns {
				t.Errorf("delay %s: problem %q", delay, got)
			}
		})
	}
}

func TestReconnectTimeoutThatKubernetesMayOvertakeGetsAWarning(t *testing.T) {
	play(t, setup{flags: []string{"--reconnect-timeout=5m"}}, func(w *world) {
		w.run(time.Minute)
		w.wantMention(w.problem(status.PowerDelayTooLong), "two writers")
	})
}

func TestRightIsUnverifiedUntilOneRebootWithTheAccountHasPassed(t *testing.T) {
	hideRights := func(w *world) {
		for _, m := range w.machines {
			m.report.MaySwitch = agentspec.RightUnknown
		}
		w.machine("n4").report.UUID = "" // so that its test reboots it
	}
	play(t, onVMs(rightVMs, hideRights), func(w *world) {
		w.run(20 * time.Second)
		w.wantProblem(status.PowerRightUnverified, "n0, n1, n2, n3")
		w.testPower("n4", true)
		w.run(20 * time.Second)
		if got := w.problem(status.PowerRightUnverified); got != "" {
			t.Errorf("after the reboot: %s", got)
		}
		w.writeFile(strings.ReplaceAll(rightVMs, "u@pve", "monitor@pve"))
		w.run(20 * time.Second)
		w.wantProblem(status.PowerRightUnverified, "n0")
	})
}

func TestNoRebootIsAskedForAMachineThatIsSpared(t *testing.T) {
	hideRights := func(w *world) {
		for _, m := range w.machines {
			m.report.MaySwitch = agentspec.RightUnknown
		}
	}
	for name, tc := range map[string]struct {
		roles roles
		want  string
	}{
		"the only control-plane node": {roles{etcd: {"n0"}, apiServer: {"n0"}}, ": n1, n2, n3, n4"},
		"one of two etcd members":     {roles{etcd: {"n0", "n1"}, apiServer: {"n0", "n1"}}, ": n2, n3, n4"},
		"one of three etcd members":   {stacked, ": n0, n1, n2, n3, n4"},
	} {
		t.Run(name, func(t *testing.T) {
			s := onVMs(rightVMs, hideRights)
			s.roles = tc.roles
			play(t, s, func(w *world) {
				w.run(20 * time.Second)
				w.wantProblem(status.PowerRightUnverified, tc.want)
			})
		})
	}
}

func TestOnlyAVMThatHasStartedSinceItsNodeFellSilentGetsTheTimeToBoot(t *testing.T) {
	for name, tc := range map[string]struct {
		uptime int64
		spared bool
	}{
		"recovered by HA":       {5, true},
		"hung after its boot":   {120, false},
		"hung after a long run": {1e7, false},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, onVMs(rightVMs), func(w *world) {
				w.run(20 * time.Second)
				w.cut("n0")
				w.each(func(m *machine) { m.report.UptimeSeconds = tc.uptime }, "n0")
				if tc.spared { // its uptime stays low, as in a boot loop
					w.run(5 * time.Minute)
					w.wantSwitched()
					w.do(func() {
						if w.logins > 60 {
							t.Errorf("the platform had %d logins meanwhile", w.logins)
						}
					})
				}
				w.await("n0 is tainted", 90*time.Second, func() bool { return w.isTainted("n0") })
			})
		})
	}
}

func TestMissingRightIsReportedOnlyWhereAPodNeedsIt(t *testing.T) {
	play(t, onVMs(rightVMs), func(w *world) {
		w.drainForTest("n4")
		w.do(func() { denyN4(w) })
		w.writeFile(requireProof + rightVMs) // so that the devices are checked again
		w.run(time.Minute)
		if got := w.problem(status.PowerNotPermitted); got != "" {
			t.Errorf("without a pod: %s", got)
		}
		w.each(func(m *machine) { m.report.MaySwitch = agentspec.RightDenied }, "n3")
		w.writeFile(rightVMs)
		w.run(time.Minute)
		w.wantProblem(status.PowerNotPermitted, "not used: n3 (")
		w.wantEvent("n3 PowerDeviceRefused", "may not switch")
	})
}

func onHetzner(mode plan.Mode) setup { return onHetznerWith(10, mode) }

func onHetznerWith(nodes int, mode plan.Mode) setup {
	file := requireProof + "devices:\n"
	for i := range nodes {
		file += fmt.Sprintf("- {node: n%d, agent: hetzner, parameters: {token: Canary7x, plug: %d}}\n", i, 100+i)
	}
	return setup{nodes: nodes, mode: mode, platform: "hcloud", file: file, prepare: func(w *world) {
		for _, m := range w.machines {
			m.report = agentspec.Report{ProviderID: m.providerID}
		}
	}}
}

// hangsAt is the node's working device, except for one action.
func (w *world) hangsAt(stuck action, node string) {
	w.do(func() {
		w.devices[node] = func(ctx context.Context, a action) error {
			if a == stuck {
				return hangs(ctx, a)
			}
			return w.wiredTo(node)(ctx, a)
		}
	})
}

// Hetzner allows a project 3,600 requests an hour, and the CSI driver needs them too.
func TestNothingThatIsStuckUsesATenthOfAQuota(t *testing.T) {
	for name, tc := range map[string]struct {
		mode  plan.Mode
		stick func(*world)
	}{
		"off": {plan.ModeEnforce, func(w *world) { w.hangsAt(actionOff, "n0"); w.hangsAt(actionOff, "n1"); w.cut("n0", "n1") }},
		"on":  {plan.ModeEnforce, func(w *world) { w.hangsAt(actionOn, "n0"); w.cut("n0") }},
		"a cordoned node that runs on": {plan.ModeEnforce, func(w *world) {
			w.editNode("n0", func(node *v1.Node) { node.Spec.Unschedulable = true })
			w.cut("n0")
		}},
		"machines that are off in observe mode": {plan.ModeObserve, func(w *world) { w.each(w.powerOff, "n0", "n1", "n2", "n3") }},
		"the checks": {plan.ModeObserve, func(w *world) {
			w.do(func() {
				for _, m := range w.machines {
					w.devices[m.name] = refuses
				}
			})
			w.writeFile("# check again\n" + onHetzner(plan.ModeObserve).file)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, onHetzner(tc.mode), func(w *world) {
				w.run(30 * time.Second)
				tc.stick(w)
				w.run(time.Hour)
				w.do(func() {
					t.Logf("%d requests", len(w.requests))
					if last := w.requests[len(w.requests)-1]; len(w.requests) > 360 || time.Since(last) > 10*time.Minute {
						t.Errorf("%d requests in the first hour, the last %v ago", len(w.requests), time.Since(last))
					}
				})
			})
		})
	}
}

// requestsDuring counts the requests to the platform while run runs.
func (w *world) requestsDuring(run func()) (count int) {
	w.do(func() { count = len(w.requests) })
	run()
	w.do(func() { count = len(w.requests) - count })
	return count
}

func TestNodesOfALargeClusterTakeTurnsInTheHourlyCheck(t *testing.T) {
	const nodes = 45
	play(t, onHetznerWith(nodes, plan.ModeObserve), func(w *world) {
		wantAllChecked := func(when string) {
			w.do(func() {
				if checked := sets.New(w.calls...).Len(); checked != nodes {
					t.Errorf("%d nodes are checked %s", checked, when)
				}
				w.calls = nil
			})
		}
		w.run(time.Minute)
		wantAllChecked("at the start")
		for range 2 {
			if got := w.requestsDuring(func() { w.run(time.Hour) }); got > 60 {
				t.Errorf("%d requests in an hour", got)
			}
		}
		wantAllChecked("in two hours")
		w.writeFile(strings.ReplaceAll(onHetznerWith(nodes, plan.ModeObserve).file, "Canary7x", "AnotherCanary7x"))
		w.run(time.Minute)
		wantAllChecked("with a new token")
	})
}

// The reboots use up the share of the quota. Three machines are a mass failure, unless they are found off.
func TestMachinesAreFoundOffSoonAfterManyHaveRebooted(t *testing.T) {
	play(t, onHetznerWith(30, plan.ModeEnforce), func(w *world) {
		w.run(time.Minute)
		w.each(func(m *machine) { m.bootTime = 2 * time.Minute; w.reboot(m) }, "n0", "n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9", "n10", "n11")
		w.run(5 * time.Minute)
		w.each(w.powerOff, "n7", "n8", "n9")
		w.await("the nodes are tainted", 20*time.Second, func() bool { return w.isTainted("n7") && w.isTainted("n8") && w.isTainted("n9") })
	})
}

// inDebt leaves the stop of n0 stuck, and n7 to n9 drained and off, until the share of the quota is used up.
func (w *world) inDebt() {
	w.run(30 * time.Second)
	for _, spare := range []string{"n7", "n8", "n9"} {
		w.drainForTest(spare)
		w.each(w.powerOff, spare)
	}
	w.hangsAt(actionOff, "n0")
	w.cut("n0")
	w.run(15 * time.Minute)
}

func TestStuckMachineDoesNotDelayTheFenceOfAnother(t *testing.T) {
	play(t, onHetzner(plan.ModeEnforce), func(w *world) {
		w.inDebt()
		w.do(func() { w.devices["n1"] = failsOnce(actionOff, w.wiredTo("n1")) })
		w.cut("n1")
		w.await("n1 is tainted", 70*time.Second, func() bool { return w.isTainted("n1") })
	})
}

func TestWaitForTheQuotaIsShownAndStarvesNoCheck(t *testing.T) {
	play(t, onHetzner(plan.ModeEnforce), func(w *world) {
		w.inDebt()
		w.do(func() { w.devices["n2"] = failsOnce(actionStatus, w.wiredTo("n2")) })
		w.writeFile("# check again\n" + onHetzner(plan.ModeEnforce).file)
		w.run(time.Minute)
		w.wantEvent("n2 PowerDeviceUnreachable")
		if got := w.problem(status.PowerDeviceUnreachable); got != "" {
			t.Errorf("after one lost answer: %s", got)
		}
		namesQuota := func(wait status.Wait) bool { return strings.Contains(wait.Message, "quota") }
		if waits := w.status().Instance.Waits; !slices.ContainsFunc(waits, namesQuota) {
			t.Errorf("the waits are %+v", waits)
		}
	})
}

func TestMachineThatShutsDownBetweenTwoReadsOfAQuotaStaysOff(t *testing.T) {
	s := onHetzner(plan.ModeEnforce)
	s.file = "delay: 5m\n" + s.file
	play(t, s, func(w *world) {
		w.inDebt()
		w.each(isolate, "n1")
		w.run(5 * time.Minute)
		w.each(w.powerOff, "n1")
		w.await("n1 is tainted", 2*time.Minute, func() bool { return w.isTainted("n1") })
		w.run(5 * time.Minute)
		w.do(func() {
			if slices.Contains(w.calls, "on n1") {
				t.Error("the machine is switched on")
			}
		})
	})
}

func TestOnlyALockThatLastsIsReported(t *testing.T) {
	lock := func(text string) func(*machine) { return func(m *machine) { m.report.Lock = text } }
	play(t, onVMs(rightVMs, func(w *world) { lock("qm unlock 100")(w.machine("n0")) }), func(w *world) {
		w.run(55 * time.Minute)
		if got := w.problem(status.PowerNotPermitted); got != "" {
			t.Errorf("at the first check: %s", got)
		}
		w.run(10 * time.Minute)
		w.wantProblem(status.PowerNotPermitted, "qm unlock 100")
		w.each(lock(""), "n0")
		w.run(6 * time.Minute)
		if got := w.problem(status.PowerNotPermitted); got != "" {
			t.Errorf("after the lock: %s", got)
		}
	})
}
