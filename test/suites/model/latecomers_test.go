package model

import (
	"slices"
	"sync"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// In these scenarios a pod, a platform, a machine or a kubelet is only late, and looks for a while as if it had failed.

func TestOldReportOfAnUnreachableBackendEvictsNoPodThatFailsByItself(t *testing.T) {
	for name, tc := range map[string]struct {
		fence     string
		reportAge time.Duration
		newLeader bool
	}{
		"after an hour":                {fence: "detach", reportAge: time.Hour},
		"after twenty minutes":         {fence: "power", reportAge: 20 * time.Minute},
		"a new leader finds them both": {fence: "detach", reportAge: 20 * time.Minute, newLeader: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := withEachFence[tc.fence]
			s.nodes = 3
			play(t, s, func(w *world) {
				w.run(time.Minute)
				w.each(func(m *machine) { m.storageLost = true }, "n1")
				w.run(tc.reportAge)

				w.do(func() {
					w.editPod("db-1", func(pod *v1.Pod) { setProbeResult(pod, false) })
					if tc.newLeader {
						w.kill(15 * time.Second)
					}
				})
				w.run(6 * time.Minute)
				w.wantOnlyEvictions(0)
			})
		})
	}
}

// refuseLoginsAtFirstFence lets the platform refuse logins for a while, from just before the first "off". Each refusal
// takes answersAfter.
func (w *world) refuseLoginsAtFirstFence(lasts, answersAfter time.Duration) {
	begin := sync.OnceFunc(func() {
		w.do(func() { w.refusesLoginsAfter = answersAfter })
		w.later(lasts, func() { w.do(func() { w.refusesLoginsAfter = 0 }) })
	})

	w.do(func() {
		w.intercept = func(op operation) error {
			if op.name == "write" { // The record of a fence precedes its "off".
				begin()
			}
			return op.perform()
		}
	})
}

func TestLoginsThatAreRefusedTogetherCountAsOneRefusal(t *testing.T) {
	for name, tc := range map[string]struct {
		failing             []string
		lasts, answersAfter time.Duration
	}{
		"one node":              {[]string{"n1"}, time.Second, time.Second},
		"two nodes":             {[]string{"n1", "n2"}, time.Second, time.Second},
		"the refusals are slow": {[]string{"n1", "n2"}, time.Second, 4 * time.Second},
		"for five seconds":      {[]string{"n1", "n2"}, 5 * time.Second, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, onVMs(rightVMs), func(w *world) {
				w.run(time.Minute)
				w.refuseLoginsAtFirstFence(tc.lasts, tc.answersAfter)

				w.cut(tc.failing...)
				w.await("the platform refuses a login for each node", time.Minute, func() bool { return len(w.failedLogins) >= len(tc.failing) })
				w.await("the pods run elsewhere", 45*time.Second, w.allRun)
			})
		})
	}
}

// blackOutExcept is blackOut for a cluster in which some machines have a UPS. The control plane has none.
func (w *world) blackOutExcept(spared ...string) {
	w.spreadRenewals()
	w.do(func() {
		w.setBlackout(true)
		w.kill(90 * time.Second)
		for _, m := range w.machines {
			if !slices.Contains(spared, m.name) {
				w.powerOff(m)
			}
		}
	})
	w.run(time.Minute)

	w.do(func() {
		w.calls = nil
		w.setBlackout(false)
		for _, m := range w.machines {
			if m.name != "n1" {
				w.bootIn(m, 0)
			}
		}
	})
}

func TestLateMachineHasTimeToBootAfterABlackoutThatSparesOthers(t *testing.T) {
	for name, tc := range map[string]struct {
		setup  setup
		spared []string
	}{
		"one of three has a UPS": {setup{nodes: 3}, []string{"n0"}},
		"the last one has it":    {setup{nodes: 3}, []string{"n2"}},
		"by the Lease":           {setup{nodes: 3, commonFlags: []string{byLease}}, []string{"n0"}},
		"two of five have a UPS": {setup{}, []string{"n0", "n2"}},
	} {
		t.Run(name, func(t *testing.T) {
			const late = 3 * time.Minute
			play(t, tc.setup, func(w *world) {
				w.blackOutExcept(tc.spared...)
				w.each(func(m *machine) { w.bootIn(m, late) }, "n1")
				w.await("all pods run", late+renewInterval, w.allRun)
				w.wantSwitched()
			})
		})
	}
}

func TestRebootOfAnotherMachineBeforeAFailureIsNoBlackout(t *testing.T) {
	play(t, setup{nodes: 3}, func(w *world) {
		w.spreadRenewals()
		w.each(w.reboot, "n2")
		w.run(90 * time.Second)
		w.wantRescueAfter(isolate, "n1", monitorGrace, oneMove)
	})
}

func behindFirewall(fence classfence.Kind, nodes ...string) setup {
	return setup{sidecar: true, idle: true, storageFence: fence, commonFlags: []string{byLease}, prepare: func(w *world) {
		for _, name := range nodes {
			w.machine(name).filtered = true
		}
	}}
}

func TestSidecarBehindAFirewallFencesNoKubeletThatRestarts(t *testing.T) {
	all := []string{"n0", "n1", "n2", "n3", "n4"}
	rejected := behindFirewall(classfence.Detach)
	rejected.rejectsProbes = true

	for name, tc := range map[string]struct {
		setup setup
		takes time.Duration
	}{
		"the unpublish fence":         {behindFirewall(classfence.Detach, all...), 30 * time.Second},
		"the network fence":           {behindFirewall(classfence.Network, all...), 40 * time.Second},
		"only that node is behind it": {behindFirewall(classfence.Detach, "n1"), 30 * time.Second},
		"the firewall rejects":        {rejected, 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, tc.setup, func(w *world) {
				w.spreadRenewals()
				w.run(time.Minute)

				w.each(func(m *machine) { w.renew(m); stopKubelet(m) }, "n1")
				w.run(tc.takes)
				w.each(w.reconnect, "n1")
				w.run(2 * time.Minute)
				w.wantNothingStopped()
			})
		})
	}
}

func TestSidecarBehindAFirewallFencesANodeOnceItIsUnknown(t *testing.T) {
	play(t, behindFirewall(classfence.Detach, "n0", "n1", "n2", "n3", "n4"), func(w *world) {
		w.spreadRenewals()
		w.run(time.Minute)
		w.wantRescueAfter(isolate, "n1", monitorGrace, oneMove)
	})
}
