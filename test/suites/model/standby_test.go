package model

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// In these tests, ha-sidecar cluster has two replicas on three machines, and a real election.

const (
	// reconnectsWithin is the time of a ping and its timeout, and client-go's pause before it repeats a request.
	reconnectsWithin = 5 * time.Second
	holdOff          = 15 * time.Second
)

func threeMachines(flags ...string) setup {
	return setup{nodes: 3, idle: true, defaultLimit: true, detachFence: true, noPower: true, flags: flags}
}

// startCandidate starts a replica that competes for the Lease.
func (w *world) startCandidate() (r *replica) {
	w.do(func() {
		args := slices.Concat([]string{"--failover-mode=enforce"}, w.flags)
		if !w.noPower {
			args = append(args, "--power-config="+w.path)
		}

		candidate, ctx := w.newReplica()
		candidate.leads.Store(true) // Its own election decides that.
		candidate.start(ctx, w.program(true, args...))
		r = candidate
	})
	w.run(3 * time.Second)
	return r
}

func (w *world) startPair() (leader, standby *replica) {
	leader = w.startCandidate()
	standby = w.startCandidate()
	w.spreadRenewals()
	w.run(time.Minute)
	return leader, standby
}

func (r *replica) silence(lasts time.Duration) { r.silentUntil = time.Now().Add(lasts) }

// timeFenceByNewLeader returns how long after it has taken the Lease a standby holds n1.
func (w *world) timeFenceByNewLeader(standby *replica) time.Duration {
	w.t.Helper()
	w.await("the standby leads", 2*time.Minute, func() bool { return standby.writes > 0 })
	began := time.Now()

	w.await("n1 is held", 3*time.Minute, func() bool { return w.isHeld("n1") })
	return time.Since(began)
}

func TestStandbyWritesNothing(t *testing.T) {
	play(t, threeMachines(byLease), func(w *world) {
		_, standby := w.startPair()
		w.each(w.unplug, "n1")
		w.run(2 * time.Minute)
		w.await("the leader has moved the pod alone", 0, func() bool { return w.allRun() && standby.writes == 0 })
	})
}

func TestStandbyThatKnowsTooLittleWaitsLikeANewProcess(t *testing.T) {
	for name, prepare := range map[string]func(*world) (standby *replica){
		"it has just started": func(w *world) *replica {
			leader := w.startCandidate()
			w.run(time.Minute)
			w.each(w.unplug, "n1")
			w.do(leader.kill)
			return w.startCandidate()
		},
		"it was cut off": func(w *world) *replica {
			leader, standby := w.startPair()
			w.do(func() { standby.silence(time.Minute) })
			w.run(5 * time.Second)
			w.each(w.unplug, "n1")
			w.do(leader.kill)
			return standby
		},
		"it has seen all nodes fall silent": func(w *world) *replica {
			leader, standby := w.startPair()
			w.each(isolate, "n0", "n1", "n2")
			w.run(35 * time.Second)
			w.each(func(m *machine) { endCut(w, m) }, "n0", "n2")
			w.do(leader.kill)
			return standby
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, threeMachines(byLease), func(w *world) {
				if took := w.timeFenceByNewLeader(prepare(w)); took < holdOff {
					t.Errorf("the new leader acts after %v", took)
				}
			})
		})
	}
}

func TestHoldOffThatAUserHasRaisedAppliesToAStandby(t *testing.T) {
	for _, given := range []time.Duration{holdOff + time.Second, time.Minute} {
		play(t, threeMachines(byLease, fmt.Sprint("--hold-off=", given)), func(w *world) {
			leader, standby := w.startPair()
			w.each(w.unplug, "n1")
			w.do(leader.kill)

			if took := w.timeFenceByNewLeader(standby); took < given {
				t.Errorf("the new leader acts after %v, with a hold-off of %v", took, given)
			}
		})
	}
}

func TestStandbyThatSawAMassFailureEndWaitsLikeANewProcess(t *testing.T) {
	for name, c := range map[string]struct {
		nodes        []string
		fail, repair func(*world, *machine)
	}{
		"another node was cut off": {[]string{"n2"}, func(_ *world, m *machine) { isolate(m) }, endCut},
		"other nodes were not Ready": {
			[]string{"n2", "n3"},
			func(_ *world, m *machine) { m.notReady = true },
			func(_ *world, m *machine) { m.notReady = false },
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := threeMachines(byLease)
			s.nodes = 6

			play(t, s, func(w *world) {
				leader, standby := w.startPair()
				w.each(func(m *machine) { c.fail(w, m) }, c.nodes...)
				w.each(isolate, "n1")
				w.run(35 * time.Second)

				w.each(func(m *machine) { c.repair(w, m) }, c.nodes...)
				w.do(leader.kill)
				if took := w.timeFenceByNewLeader(standby); took < holdOff {
					t.Errorf("the new leader acts after %v", took)
				}
			})
		})
	}
}

// Behind a firewall, a sidecar goes by the Lease alone. Reads work throughout, so its probe shows no outage.
func TestOutageOfWritesThatEndsTheLeaderFencesNoNode(t *testing.T) {
	s := setup{nodes: 3, idle: true, defaultLimit: true, noPower: true, sidecar: true, storageFence: classfence.Detach}
	s.prepare = func(w *world) {
		for _, m := range w.machines {
			m.filtered = true
		}
	}

	play(t, s, func(w *world) {
		w.do(func() { w.stopSidecar(time.Hour) })
		for range 2 {
			w.do(func() {
				r, ctx := w.newReplica()
				r.start(ctx, w.program(false, "--csi-address="+driverSocket, "--controllers=*,-provisioner", "--failover-mode=enforce", "--fence=detach", byLease))
			})
			w.run(time.Minute)
		}

		// n1 has the oldest renewal when the outage begins.
		w.each(func(m *machine) { m.renewAt = time.Now() }, "n1")
		w.each(func(m *machine) { m.renewAt = time.Now().Add(7 * time.Second) }, "n0", "n2")
		w.run(19 * time.Second)

		w.each(loseAPIServer, "n0", "n1", "n2")
		w.do(func() { w.webhook = deniesAll("leases") })
		w.run(15 * time.Second)

		// A kubelet waits up to 7 s before it tries again.
		w.do(func() { w.webhook = nil })
		w.each(func(m *machine) { endCut(w, m) }, "n0", "n2")
		w.run(7 * time.Second)
		w.each(func(m *machine) { endCut(w, m) }, "n1")

		w.run(time.Minute)
		w.wantNoStorageFence()
	})
}

// The failure is older than the election, so the new leader confirms it before any device has answered.
func TestFormerStandbyReadsTheDeviceBeforeItSwitches(t *testing.T) {
	play(t, setup{nodes: 3, idle: true, defaultLimit: true, commonFlags: []string{nodeFailureFlag + "5s"}}, func(w *world) {
		leader, standby := w.startPair()
		w.testPower("n2", true)
		w.run(time.Minute)

		w.do(func() {
			w.devices["n1"] = func(ctx context.Context, a action) error {
				if a == actionStatus {
					time.Sleep(5 * time.Second)
				}
				return w.wiredTo("n1")(ctx, a)
			}
		})
		w.each(w.shutDown, "n1")
		w.do(leader.kill)
		w.await("the standby leads", time.Minute, func() bool { return standby.writes > 0 })

		w.run(3 * time.Minute)
		w.wantEvent("n1 PowerStaysOff", "Start it yourself")
		w.wantSwitched()
	})
}

func TestFormerStandbyTakesNoTenantForTheAttacher(t *testing.T) {
	s := threeMachines(byLease)
	s.rolesLag = 2 * time.Second
	s.prepare = func(w *world) {
		w.addTenant(namespace)
		w.placeAttacher("n2", nil)
	}

	play(t, s, func(w *world) {
		leader, standby := w.startPair()
		w.imitateAttacher("n1")

		// The node is overdue by the time that the standby leads.
		w.each(w.unplug, "n1")
		w.run(10 * time.Second)
		w.do(leader.kill)

		w.timeFenceByNewLeader(standby)
		if refusals := w.eventsWith("db-1 FailoverRefused"); len(refusals) > 0 {
			t.Errorf("the move was refused at first: %q", refusals)
		}
	})
}
