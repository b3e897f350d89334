package model

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// blackOut cuts all power for a minute. When it returns, only n1 is still off, and a new leader is about to start.
func (w *world) blackOut() {
	w.spreadRenewals()
	w.do(func() {
		w.setBlackout(true)
		w.kill(90 * time.Second)
		for _, m := range w.machines {
			w.powerOff(m)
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

// bootIn starts a machine whose kubelet takes that long, in this boot only.
func (w *world) bootIn(m *machine, takes time.Duration) {
	usual := m.bootTime
	m.bootTime = takes
	w.powerOn(m)
	m.bootTime = usual
}

func TestLateMachineHasTimeToBootAfterABlackout(t *testing.T) {
	for name, s := range map[string]setup{"three nodes": {nodes: 3}, "by lease": {nodes: 3, flags: []string{byLease}}, "twelve nodes": {nodes: 12}} {
		for _, late := range []time.Duration{90 * time.Second, 3 * time.Minute} {
			t.Run(fmt.Sprint(name, " ", late), func(t *testing.T) {
				play(t, s, func(w *world) {
					w.blackOut()
					w.each(func(m *machine) { w.bootIn(m, late) }, "n1")
					w.await("all pods run", late+renewInterval, w.allRun)
					w.wantSwitched()
				})
			})
		}
	}
}

func TestLateMachineHasTimeToBootWhileItsBMCBootsToo(t *testing.T) {
	for _, late := range []time.Duration{100 * time.Second, 130 * time.Second} {
		play(t, setup{nodes: 3}, func(w *world) {
			w.blackOut()
			answersAt := time.Now().Add(late)
			w.each(func(m *machine) {
				w.bootIn(m, 4*time.Minute)
				w.devices["n1"] = func(ctx context.Context, a action) error {
					if time.Now().Before(answersAt) {
						return errNoAnswer
					}
					return w.wiredTo("n1")(ctx, a)
				}
			}, "n1")

			w.await("all pods run", 4*time.Minute+renewInterval, w.allRun)
			w.wantSwitched()
		})
	}
}

func TestMachineThatHangsAfterABlackoutIsSwitchedOffAfterItsBootTime(t *testing.T) {
	play(t, setup{nodes: 3}, func(w *world) {
		w.blackOut()
		w.each(func(m *machine) { w.bootIn(m, time.Hour) }, "n1")
		w.await("it is switched off", nodestate.BootTime+renewInterval, func() bool { return slices.Contains(w.calls, "off n1") })
		w.wantEvent("n1 PowerOffDelayed", "a new boot")
	})
}

func TestMachineThatStaysOffAfterABlackoutGetsNoBootTime(t *testing.T) {
	play(t, setup{nodes: 3}, func(w *world) {
		w.blackOut()
		w.await("all pods run", 90*time.Second, w.allRun)
	})
}
