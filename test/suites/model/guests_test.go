package model

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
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
