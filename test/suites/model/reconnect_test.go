package model

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestKubeletOnTheDeadAPIServerOpensNoBreaker(t *testing.T) {
	for name, c := range map[string]struct {
		setup setup
		lost  []string
	}{
		"one of three":    {setup{nodes: 3, detachFence: true, noPower: true}, []string{"n2"}},
		"both survivors":  {setup{nodes: 3, detachFence: true, noPower: true}, []string{"n0", "n2"}},
		"four of twelve":  {setup{nodes: 12, detachFence: true, noPower: true}, []string{"n2", "n3", "n4", "n5"}},
		"the power fence": {setup{nodes: 3}, []string{"n2"}},
	} {
		for _, away := range []time.Duration{56 * time.Second, 80 * time.Second} {
			t.Run(fmt.Sprint(name, " for ", away), func(t *testing.T) {
				c.setup.defaultLimit = true
				play(t, c.setup, func(w *world) {
					w.spreadRenewals()
					w.each(isolate, "n1")
					w.each(loseAPIServer, c.lost...)
					w.run(away)
					w.wantNoStorageFence()
					w.wantSwitched()

					w.each(func(m *machine) { endCut(w, m) }, c.lost...)
					w.await("the pod runs elsewhere", 15*time.Second, func() bool { return w.runsWell("db-1") && w.podOf("db-1").Spec.NodeName != "n1" })
				})
			})
		}
	}
}

func TestKubeletThatNeverReconnectsOpensTheBreaker(t *testing.T) {
	play(t, setup{nodes: 6, defaultLimit: true, detachFence: true, noPower: true}, func(w *world) {
		w.spreadRenewals()
		w.each(isolate, "n1")
		w.each(loseAPIServer, "n2")
		w.run(2 * time.Minute)

		w.wantNoStorageFence()
		w.wantGauge("ha_sidecar_failover_breaker_open", 1)
	})
}

func TestLastKubeletHasAMinuteToReconnectIfNoMachineHasDied(t *testing.T) {
	for name, c := range map[string]struct {
		setup    setup
		filtered bool
		away     time.Duration
	}{
		"it answers":                        {setup{detachFence: true, noPower: true}, false, 90 * time.Second},
		"behind a firewall":                 {setup{detachFence: true, noPower: true}, true, 70 * time.Second},
		"behind a firewall, with its power": {setup{}, true, 70 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			c.setup.nodes = 3
			c.setup.defaultLimit = true
			c.setup.prepare = func(w *world) { w.machine("n1").filtered = c.filtered }

			play(t, c.setup, func(w *world) {
				w.spreadRenewals()
				w.each(loseAPIServer, "n0", "n1", "n2")
				w.run(c.away)

				w.each(func(m *machine) { endCut(w, m) }, "n0", "n2")
				w.run(55 * time.Second)
				w.wantNoStorageFence()
				w.wantSwitched()
			})
		})
	}
}

func TestLastKubeletHasAMinuteToFollowTheOthers(t *testing.T) {
	for name, s := range map[string]setup{"detach": {detachFence: true, noPower: true}, "power": {}} {
		t.Run(name, func(t *testing.T) {
			s.nodes = 12
			s.defaultLimit = true
			others := []string{"n2", "n3", "n4", "n5", "n6", "n7", "n8"}

			play(t, s, func(w *world) {
				isFenced := func() bool { return w.isHeld("n1") || slices.Contains(w.calls, "off n1") }
				w.spreadRenewals()
				w.each(isolate, "n9")
				w.each(loseAPIServer, append(others, "n1")...)
				w.run(95 * time.Second)

				w.each(func(m *machine) { endCut(w, m) }, others...)
				w.run(55 * time.Second)
				w.await("n1 is left alone", 0, func() bool { return !isFenced() })
				w.await("n1 is fenced", time.Minute, isFenced)
			})
		})
	}
}

func TestPortThatRefusesWhileItsKubeletRenewsIsFiltered(t *testing.T) {
	play(t, setup{nodes: 3, defaultLimit: true, detachFence: true, noPower: true, rejectsProbes: true}, func(w *world) {
		w.run(time.Minute)
		w.wantMention(w.problem(status.ProbeBlocked), "n1")

		w.each(w.unplug, "n1")
		w.await("all pods run", time.Minute, w.allRun)
	})
}
