package model

import (
	"slices"
	"time"
)

// This file has the ordinary events in which all machines, the control plane and ha-sidecar start after a power cut.

// coldStart has the times of such a start. All but the first count from the start of the control plane.
type coldStart struct {
	darkFor     time.Duration
	leaderAfter time.Duration
	// kubeletsAfter has a time for each machine of order.
	kubeletsAfter []time.Duration
	order         machineOrder
}

func drawColdStart(e eventDraw) coldStart {
	c := coldStart{darkFor: e.seconds(30, 90), leaderAfter: e.seconds(5, 40), kubeletsAfter: e.delays(20), order: e.order()}
	if e.long && e.oneIn(3) {
		c.kubeletsAfter[0] = e.seconds(20, 200)
	}
	return c
}

// cutPower returns when the control plane has started again.
func (c coldStart) cutPower(d *day) {
	machines := d.inOrder(c.order)
	d.do(func() {
		d.setBlackout(true)
		d.kill(c.darkFor + c.leaderAfter)
		d.stopSidecar(c.darkFor + c.leaderAfter)
		for _, m := range machines {
			d.forfeitJobsOf(m)
			d.powerOff(m)
		}
	})
	d.run(c.darkFor)

	d.do(func() {
		d.setBlackout(false)
		for i, m := range machines {
			d.bootIn(m, c.kubeletsAfter[i])
		}

		// A machine that is much later than the others looks like a slow reboot without a cordon.
		d.allowFailover("lateMachine", machines[0], max(d.silenceTimer(), 2*renewInterval), c.kubeletsAfter[0])
	})
}

// setBlackout stops or starts the API server together with the controllers of Kubernetes.
func (w *world) setBlackout(dark bool) {
	w.blackout = dark
	w.kubernetesStartedAt = time.Now()
	w.setAPIDown(dark)
}

// stopSidecar kills the sidecar, if the world has one, and keeps it from restarting for a while.
func (w *world) stopSidecar(lasts time.Duration) {
	if w.sidecar {
		w.besideDriver.kill()
		w.sidecarDownUntil = time.Now().Add(lasts)
	}
}

// drawReturns draws when something returns to each machine, within ten minutes: to all at once, or node by node.
func drawReturns(e eventDraw) []time.Duration {
	last := e.lateness(600)
	returns := e.delays(oneOf(e.history, 0, seconds(last)))
	for i := range returns {
		returns[i] = last - returns[i]
	}
	return returns
}

// drawLateStorage lets mounts fail or hang until the storage has started. One StorageClass may be later still, like
// an encrypted dataset of TrueNAS that a user has to unlock.
func drawLateStorage(e eventDraw) ordinaryEvent {
	start := drawColdStart(e)
	returns := drawReturns(e)
	state := oneOf(e.history, storageFails, storageFails, storageStalls)
	lockedFor := oneOf(e.history, 0, e.lateness(600))

	return func(d *day) {
		start.cutPower(d)

		began := time.Now()
		d.do(func() {
			d.logf("the storage %s for %v, and a dataset is locked for %v", state, returns[:len(d.machines)], lockedFor)
			d.storageOutage = func(m *machine, workload string) storageState {
				switch {
				case time.Since(began) < returns[slices.Index(d.machines, m)]:
					return state
				case time.Since(began) < lockedFor && workload == archiveWorkload:
					return storageFails
				}
				return storageWorks
			}
		})

		d.run(max(slices.Max(returns), lockedFor))
		d.do(func() { d.storageOutage = nil })
	}
}

// drawLatePlugins starts the node plugins late. Each CSINode still lists them from the last boot.
func drawLatePlugins(e eventDraw) ordinaryEvent {
	start := drawColdStart(e)
	returns := drawReturns(e)

	return func(d *day) {
		start.cutPower(d)

		for i, m := range d.inOrder(start.order) {
			d.do(func() { m.pluginDown = true })
			d.after(returns[i], func() { d.registerPlugins(m) })
		}
		d.run(slices.Max(returns) + time.Second)
	}
}
