package model

import (
	"fmt"
	"testing"
	"time"
)

// These tests cut the power of one of three machines, which takes some processes and their connections with it.

// placements are what the dead machine takes along.
var placements = map[string]func(leader, standby *replica){
	"the leader":              func(leader, _ *replica) { leader.kill() },
	"the standby":             func(_, standby *replica) { standby.kill() },
	"the leader's API server": func(leader, _ *replica) { leader.silence(reconnectsWithin) },
	"the leader, and the standby's API server": func(leader, standby *replica) {
		leader.kill()
		standby.silence(reconnectsWithin)
	},
}

func timePowerCut(t *testing.T, s setup, at time.Duration, takeAlong func(leader, standby *replica)) time.Duration {
	t.Helper()
	return timeCut(t, s, at, (*world).unplug, takeAlong)
}

func timeCut(t *testing.T, s setup, at time.Duration, cut func(*world, *machine), takeAlong func(leader, standby *replica)) (took time.Duration) {
	t.Helper()
	play(t, s, func(w *world) {
		leader, standby := w.startPair()
		w.run(at)

		began := time.Now()
		w.each(func(m *machine) { cut(w, m) }, "n1")
		w.do(func() { takeAlong(leader, standby) })
		w.await("all pods run", 3*time.Minute, w.allRun)
		took = time.Since(began)
	})
	return took
}

func TestItHardlyMattersWhichMachineLosesPower(t *testing.T) {
	for detection, s := range map[string]setup{"lease": threeMachines(byLease), "defaults": threeMachines()} {
		t.Run(detection, func(t *testing.T) {
			// The cut comes at several points between two renewals.
			moments := []time.Duration{0, 2 * time.Second, 4 * time.Second, 6 * time.Second, 8 * time.Second}
			mean := func(takeAlong func(_, _ *replica)) (sum time.Duration) {
				for _, at := range moments {
					sum += timePowerCut(t, s, at, takeAlong)
				}
				return sum / time.Duration(len(moments))
			}

			control := mean(func(_, _ *replica) {})
			for name, takeAlong := range placements {
				took := mean(takeAlong)
				t.Logf("with %s: %v, against %v", name, took, control)
				if took > control+8*time.Second {
					t.Errorf("the loss of %s costs more than 8 s", name)
				}
			}
		})
	}
}

const (
	// electionTakes is the duration of a Lease of Kubernetes' controllers, and the pause between two attempts.
	electionTakes = 17 * time.Second
	// deadConnectionLasts is how long a client with client-go's timers keeps a dead connection.
	deadConnectionLasts = 45 * time.Second
)

// seat is where a process runs, and whose API server it uses.
type seat struct {
	machine, apiServer string
}

// layout is where everything runs. The first of each pair leads.
type layout struct {
	replicas, attachers [2]seat
	controllerManager   seat
	// kubeletsUse has the API server of each kubelet. It is empty if each uses that of its own machine.
	kubeletsUse map[string]string
}

func (h *history) drawLayout() layout {
	names := stacked[apiServer]
	drawPair := func() [2]seat {
		order := h.random.Perm(len(names))
		return [2]seat{{names[order[0]], oneOf(h, names...)}, {names[order[1]], oneOf(h, names...)}}
	}

	l := layout{replicas: drawPair(), attachers: drawPair(), controllerManager: drawPair()[0], kubeletsUse: map[string]string{}}
	if behindBalancer := h.oneIn(3); behindBalancer {
		for _, name := range names {
			l.kubeletsUse[name] = oneOf(h, names...)
		}
	}
	return l
}

func (s seat) isHitBy(dead string) bool { return s.machine == dead || s.apiServer == dead }

// cutPower unplugs a machine, and does to each process what that would.
func (l layout) cutPower(w *world, dead string, replicas ...*replica) {
	w.unplug(w.machine(dead))

	for i, at := range l.replicas {
		switch dead {
		case at.machine:
			replicas[i].kill()
		case at.apiServer:
			replicas[i].silence(reconnectsWithin)
		}
	}

	// The attachers have the timers that the guide gives them.
	for _, at := range l.attachers {
		if at.apiServer == dead {
			w.attacherLeader.silentUntil[at.machine] = time.Now().Add(reconnectsWithin)
		}
	}

	// A controller manager on a dead connection loses its Lease too.
	if l.controllerManager.isHitBy(dead) {
		w.kubernetesStartedAt = time.Now().Add(electionTakes)
	}

	for _, name := range l.kubeletsHitBy(dead) {
		m := w.machine(name)
		loseAPIServer(m)
		w.later(deadConnectionLasts+renewInterval/2, func() { w.do(func() { endCut(w, m) }) })
	}
}

func (l layout) kubeletsHitBy(dead string) (names []string) {
	for _, name := range stacked[apiServer] {
		if name != dead && l.kubeletsUse[name] == dead {
			names = append(names, name)
		}
	}
	return names
}

// recoversWithin is the time until the failure can be known, and ten seconds for the move.
func (l layout) recoversWithin(dead string, silence time.Duration) time.Duration {
	known := monitorGrace
	switch {
	case silence > 0:
		known = max(lateAfter+silence, electionTakes+reconnectsWithin)
	case l.controllerManager.isHitBy(dead):
		known += electionTakes
	}

	if len(l.kubeletsHitBy(dead)) > 0 {
		known = max(known, deadConnectionLasts+renewInterval)
	}
	return known + 10*time.Second
}

func TestRandomPlacements(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { playPlacement(t, seed) })
	}
}

// In these, the dead machine had the leader, and the API server of the standby and of a kubelet. The standby leads only
// once most nodes look down, and so forgets what it has seen.
func TestLeaderWithoutObservationsRecognizesAReconnectingKubelet(t *testing.T) {
	for _, seed := range []uint64{98, 105, 213, 478} {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { playPlacement(t, seed) })
	}
}

func playPlacement(t *testing.T, seed uint64) {
	t.Helper()
	h := newHistory(seed, 11)
	l := h.drawLayout()
	dead := oneOf(h, "n1", "n2") // n0 has a volume that no detach can fence.

	s := threeMachines()
	if h.oneIn(2) {
		s = threeMachines(h.withDrawnSilence([]string{byLease})...)
	}
	s.quickKubelets = h.about("kubelets").oneIn(3)
	s.roles = stacked
	s.prepare = func(w *world) {
		w.deployAttacherOn([]string{l.attachers[0].machine, l.attachers[1].machine}, "--reconcile-sync="+neverReconciles)
	}

	play(t, s, func(w *world) {
		w.logf("%s loses power in %+v, with the flags %v", dead, l, s.flags)
		leader, standby := w.startPair()
		w.run(h.seconds(0, 9))

		w.do(func() {
			w.onIntervention = func(i intervention) {
				if i.machine.name != dead {
					w.violated("on a healthy node: %s", i)
				}
			}
			l.cutPower(w, dead, leader, standby)
		})
		w.await("all pods run", l.recoversWithin(dead, silenceIn(s.flags)), w.allRun)
		w.run(time.Minute)
	})
}

// One of two nodes is no majority, so its port proves nothing and Kubernetes has to notice the failure.
func TestPodsLeaveOneOfTwoNodesOnceItIsUnknown(t *testing.T) {
	s := threeMachines(byLease)
	s.nodes = 2

	took := timePowerCut(t, s, 0, placements["the leader"])
	if took < monitorGrace-renewInterval || took > monitorGrace+renewInterval {
		t.Errorf("the pods have moved after %v", took)
	}
}

func TestLossOfTheLeaderHardlyDelaysThePowerFence(t *testing.T) {
	s := setup{nodes: 3, idle: true, defaultLimit: true, commonFlags: []string{byLease}}
	mean := func(takeAlong func(_, _ *replica)) (sum time.Duration) {
		for second := range 10 {
			sum += timeCut(t, s, time.Duration(second)*time.Second, func(_ *world, m *machine) { isolate(m) }, takeAlong)
		}
		return sum / 10
	}

	control := mean(func(_, _ *replica) {})
	took := mean(placements["the leader"])
	t.Logf("with the leader: %v, against %v", took, control)
	if took > control+3*time.Second {
		t.Errorf("the loss of the leader costs %v", took-control)
	}
}
