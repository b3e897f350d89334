package model

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// timeToMove isolates a node, and returns how long its pods are down.
func (w *world) timeToMove(node string) time.Duration {
	w.t.Helper()
	began := time.Now()
	w.each(isolate, node)
	w.await("the pods of "+node+" run elsewhere", 10*time.Minute, w.allRun)
	return time.Since(began)
}

func TestSecondFailureIsAsQuickAsTheFirst(t *testing.T) {
	for name, tc := range map[string]struct {
		setup   setup
		returns bool
	}{
		"power":                                {setup: setup{}},
		"detach":                               {setup: setup{detachFence: true, noPower: true}},
		"both":                                 {setup: setup{detachFence: true}},
		"detach, by the Lease":                 {setup: setup{detachFence: true, noPower: true, commonFlags: []string{byLease}}},
		"the first is back with its old mount": {setup: setup{detachFence: true, noPower: true, writesHang: true}, returns: true},
	} {
		t.Run(name, func(t *testing.T) {
			tc.setup.fixedPlacement, tc.setup.flags = true, limitOfOne
			play(t, tc.setup, func(w *world) {
				w.spreadRenewals()
				first := w.timeToMove("n1")
				if tc.returns {
					w.each(w.reconnect, "n1")
				}
				w.run(30 * time.Minute)
				if got := w.forecast("db-2").DeadNode; got.Result != status.Moves {
					t.Errorf("the forecast is %+v", got)
				}
				second := w.timeToMove("n2")
				if t.Logf("first %v, second %v", first, second); second > first+renewInterval {
					t.Error("the second failover is slower")
				}
			})
		})
	}
}

func TestFencedNodesCountAsFailingOnceNoMajorityWouldWork(t *testing.T) {
	play(t, setup{detachFence: true, noPower: true, fixedPlacement: true}, func(w *world) {
		w.timeToMove("n1")
		w.run(2 * time.Minute)
		w.timeToMove("n2")
		w.run(2 * time.Minute)
		if got := w.forecast("db-3").DeadNode; got.Protected() {
			t.Errorf("the forecast is %+v", got)
		}
		w.each(isolate, "n3")
		if w.run(3 * time.Minute); w.attachments["db-3"].DeletionTimestamp != nil || w.pods["db-3"].Spec.NodeName != "n3" {
			t.Error("a third node of five is fenced")
		}
	})
}

func TestReturningRackDelaysNoFailover(t *testing.T) {
	for name, comeBack := range map[string]func(*machine){
		"it answers before it renews":  func(m *machine) { m.isolated = false },
		"it renews before it is Ready": func(m *machine) { m.cut, m.isolated, m.mute = false, false, true },
		"it is not Ready at first":     func(m *machine) { m.cut, m.isolated, m.notReady = false, false, true },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{nodes: 9, detachFence: true, noPower: true, fixedPlacement: true, commonFlags: quickest}, func(w *world) {
				rack := []string{"n1", "n2", "n3", "n4"}
				w.spreadRenewals()
				w.each(isolate, rack...)
				w.run(2 * time.Minute)
				w.each(comeBack, rack...)
				w.run(20 * time.Second)
				w.each(func(m *machine) { m.ailments = ailments{} }, rack...)
				w.run(renewInterval + 2*time.Second)
				if took := w.timeToMove("n5"); took > 30*time.Second {
					t.Errorf("the next failover takes %v", took)
				}
			})
		})
	}
}

func TestAnswerAfterALateRenewalDelaysNoFailover(t *testing.T) {
	for _, answersFor := range []time.Duration{14 * time.Second, 18 * time.Second, 25 * time.Second} {
		t.Run(answersFor.String(), func(t *testing.T) {
			play(t, setup{detachFence: true, noPower: true, commonFlags: quickest}, func(w *world) {
				w.spreadRenewals()
				w.each(func(m *machine) { w.renew(m); m.cut = true }, "n1")
				w.run(answersFor)
				if took := w.timeToMove("n1"); took > 22*time.Second {
					t.Errorf("the failover takes %v", took)
				}
			})
		})
	}
}

func TestNodesThatAnswerAgainAreNotFencedUnderTheLimitOfSilentOnes(t *testing.T) {
	play(t, setup{nodes: 9, commonFlags: []string{forRacks}}, func(w *world) {
		rack := []string{"n1", "n2", "n3", "n4"}
		w.spreadRenewals()
		w.each(isolate, rack...)
		w.run(30 * time.Second)
		w.each(func(m *machine) { m.isolated = false }, rack...)
		w.run(3 * time.Minute)
		w.wantSwitched()
	})
}

func TestExcludedNodesLeaveRoomForNoSilentMajority(t *testing.T) {
	play(t, setup{nodes: 9, detachFence: true, noPower: true, fixedPlacement: true, commonFlags: quickest}, func(w *world) {
		w.spreadRenewals()
		w.each(isolate, "n1", "n2")
		w.run(3 * time.Minute)
		w.each(isolate, "n3", "n4", "n5")
		if w.run(3 * time.Minute); w.podsDown().Len() == 0 {
			t.Error("five nodes of nine are fenced")
		}
	})
}

func TestFinalizerOnAFencedNodeDelaysNoOtherFailover(t *testing.T) {
	play(t, setup{detachFence: true, noPower: true, fixedPlacement: true, flags: limitOfOne}, func(w *world) {
		w.each(func(m *machine) { w.setFinalizers("db-1", "example.com/keep"); isolate(m) }, "n1")
		w.run(3 * time.Minute)
		w.each(isolate, "n2")
		w.await("the second pod runs", oneMove, func() bool { return w.runsWell("db-2") })
	})
}

func TestRackWithAnEmptyNodeIsAsQuickAsOneNode(t *testing.T) {
	play(t, setup{nodes: 9, detachFence: true, noPower: true, fixedPlacement: true, commonFlags: quickest}, func(w *world) {
		w.do(func() { w.keepWorkloads("db-1", "db-2", "db-3") })
		w.run(time.Minute)
		w.spreadRenewals()
		w.each(isolate, "n1", "n2", "n8")
		w.await("all pods run", 35*time.Second, w.allRun)
		w.each(func(m *machine) { m.ailments = ailments{} }, "n8")
		w.await("the empty node is released", time.Minute, func() bool { return !w.isHeld("n8") })
	})
}

func TestSilentNodeThatIsPausedIsNotHeld(t *testing.T) {
	play(t, setup{nodes: 9, detachFence: true, noPower: true, fixedPlacement: true, commonFlags: quickest}, func(w *world) {
		w.do(func() { w.keepWorkloads("db-1"); w.annotate("n8", volume.AnnotationPaused, "repair") })
		w.run(time.Minute)
		w.each(isolate, "n1", "n8")
		w.await("the pod runs", 90*time.Second, func() bool {
			if w.isHeld("n8") {
				t.Error("the paused node is held")
			}
			return w.allRun()
		})
	})
}
