package model

import (
	"slices"
	"time"
)

// This file has the ordinary events that befall nodes. Those of tools are in sim_tools_test.go.

var nodeEvents = map[string]func(eventDraw) ordinaryEvent{
	"reboots by kured":             drawRoll((*day).rebootByKured),
	"an update of OpenShift":       drawRoll((*day).updateOpenShift),
	"an upgrade of Talos":          drawRoll((*day).upgradeTalos),
	"talosctl reboot":              drawRoll((*day).rebootTalos),
	"a rollout of Cluster API":     drawRoll((*day).replaceByClusterAPI),
	"a consolidation by Karpenter": drawRoll((*day).consolidate),
	"a scale-down":                 drawRoll((*day).scaleDown),
	"restarts of kubelets":         func(e eventDraw) ordinaryEvent { return drawLostKubelets(e, stopKubelet, e.duration(2, 55, 200), 10) },
	"dead connections":             func(e eventDraw) ordinaryEvent { return drawLostKubelets(e, loseAPIServer, e.duration(40, 55, 200), 0) },
	"a CNI upgrade":                drawCNIUpgrade,
	"a restart of the API server":  drawAPIServerRestart,
	"expired certificates":         drawExpiredCertificates,
	"a paused VM":                  drawPausedVM,
}

// kubeletRepairs are further events, in which one node waits for a user for up to ten minutes.
var kubeletRepairs = map[string]func(eventDraw) ordinaryEvent{
	"a kubelet that stays down": drawKubeletThatStaysDown,
	"a boot without a kubelet":  drawBootWithoutKubelet,
}

// delays draws one for each machine.
func (e eventDraw) delays(mostSeconds int) []time.Duration {
	delays := make([]time.Duration, mostMachines)
	for i := range delays {
		delays[i] = e.seconds(0, mostSeconds)
	}
	return delays
}

// hiccup lets something befall a machine after a while, and ends it. It returns at once.
func (d *day) hiccup(m *machine, begin func(*machine), delay, lasts time.Duration) {
	d.after(delay, func() {
		d.logf("%s has a hiccup for %v", m.name, lasts)
		begin(m)
	})
	d.after(delay+lasts, func() { m.ailments = ailments{} })
}

// interrupt gives each machine a hiccup after its delay, and returns after the last one.
func (d *day) interrupt(machines []*machine, begin func(*machine), lasts time.Duration, delays []time.Duration) {
	for i, m := range machines {
		d.hiccup(m, begin, delays[i], lasts)
	}
	d.run(slices.Max(delays[:len(machines)]) + lasts + time.Second)
}

// drawLostKubelets takes one kubelet, two or all away, while their pods go on.
func drawLostKubelets(e eventDraw, lose func(*machine), lasts time.Duration, spreadSeconds int) ordinaryEvent {
	order := e.order()
	count := oneOf(e.history, 1, 1, 2, mostMachines)
	delays := e.delays(spreadSeconds)

	return func(d *day) {
		machines := d.inOrder(order)
		machines = machines[:min(count, len(machines))]

		d.interrupt(machines, func(m *machine) {
			lose(m)
			if len(machines) <= d.limit() {
				d.allowFailover("lostKubelet", m, lostKubeletCostsAfter, lasts)
			}
		}, lasts, delays)
	}
}

func drawKubeletThatStaysDown(e eventDraw) ordinaryEvent {
	order := e.order()
	lasts := e.duration(30, 90, 600)

	return func(d *day) {
		d.interrupt(d.inOrder(order)[:1], func(m *machine) {
			stopKubelet(m)
			d.allowFailover("lostKubelet", m, lostKubeletCostsAfter, lasts)
		}, lasts, []time.Duration{0})
	}
}

// drawBootWithoutKubelet is a quick reboot without a cordon, after which the kubelet does not start.
func drawBootWithoutKubelet(e eventDraw) ordinaryEvent {
	order := e.order()
	bootTime := e.seconds(15, 25)
	lasts := e.duration(30, 90, 600)

	return func(d *day) {
		m := d.inOrder(order)[0]
		d.do(func() {
			m.bootTime = bootTime
			d.forfeitJobsOf(m)
			d.bootWithoutKubelet(m)

			// With a short --node-failure, the silence of the boot is enough.
			costsAfter := lostKubeletCostsAfter
			if bootTime >= d.silenceTimer() {
				costsAfter = d.silenceTimer()
			}
			d.allowFailover("lostKubelet", m, costsAfter, lasts)
		})
		d.run(lasts)
		d.each(d.repairKubelet, m.name)
	}
}

func loseNetworkPlugin(m *machine) { m.notReady = true }

func drawCNIUpgrade(e eventDraw) ordinaryEvent {
	order := e.order()
	lasts := e.duration(5, 40, 240)
	delays := e.delays(60)

	return func(d *day) { d.interrupt(d.inOrder(order), loseNetworkPlugin, lasts, delays) }
}

func drawAPIServerRestart(e eventDraw) ordinaryEvent {
	lasts := e.duration(3, 90, 420)

	return func(d *day) {
		d.do(func() { d.setAPIDown(true) })
		d.run(lasts)
		d.do(func() { d.setAPIDown(false) })
	}
}

// drawExpiredCertificates locks all kubelets out within half a minute. Kubelets that rotate their certificates exit
// five minutes later. A user then repairs them all, again within half a minute.
func drawExpiredCertificates(e eventDraw) ordinaryEvent {
	const exitsAfter = 5 * time.Minute
	order := e.order()
	lasts := e.duration(90, 240, 720)
	rotate := e.oneIn(2)
	delays := e.delays(30)

	return func(d *day) {
		d.interrupt(d.inOrder(order), func(m *machine) {
			loseAPIServer(m)
			if rotate && lasts > exitsAfter {
				d.later(exitsAfter, func() { d.each(stopKubelet, m.name) })
			}
		}, lasts, delays)
	}
}

// drawPausedVM draws the pause as a share of the timer, which --node-failure sets.
func drawPausedVM(e eventDraw) ordinaryEvent {
	order := e.order()
	percent := 20 + e.random.IntN(60)
	if e.long {
		percent = 80 + e.random.IntN(320)
	}

	return func(d *day) {
		lasts := (d.silenceTimer() * time.Duration(percent) / 100).Truncate(time.Second)
		d.interrupt(d.inOrder(order)[:1], func(m *machine) {
			isolate(m)
			d.allowFailover("pausedVM", m, d.silenceTimer(), lasts)
		}, lasts, []time.Duration{0})
	}
}
