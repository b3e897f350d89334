package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func onAWS(t *testing.T) setup {
	t.Setenv("PATH", t.TempDir()) // a program named aws would come first
	return setup{
		platform: "aws", file: requireProof + `devices: [{providerID: "aws://{{id}}", agent: aws, parameters: {region: eu-west-1, plug: "{{id}}"}}]`,
		prepare: func(w *world) {
			for _, m := range w.machines {
				m.report = agentspec.Report{ProviderID: m.providerID, Addresses: []string{m.address}}
			}
		},
	}
}

func (w *world) destroy(m *machine) {
	w.powerOff(m)
	m.report.Destroyed, m.report.Addresses = true, nil
}

func (w *world) wantNothingAwaited() {
	w.t.Helper()
	if waits, problem := w.status().Instance.Waits, w.problem(status.PowerUnproven); len(waits) > 0 || problem != "" {
		w.t.Errorf("waits %+v, and problem %q", waits, problem)
	}
	w.wantGauge("ha_sidecar_held_nodes", 0)
}

func TestDestroyedMachineIsOffAndNotStarted(t *testing.T) {
	play(t, onAWS(t), func(w *world) {
		w.run(30 * time.Second)
		w.each(w.destroy, "n0")
		w.await("the pods run elsewhere", 30*time.Second, w.allRun)
		w.run(time.Minute)
		w.wantEvent("n0 PowerMachineDestroyed")
		w.wantNothingAwaited()

		w.do(func() { // the platform forgets the machine
			w.intercept = func(op operation) error {
				if op.object == "n0" && op.name == agentspec.ActionIdentify {
					return errNoAnswer
				}
				return op.perform()
			}
			w.kill(0)
		})
		w.run(3 * time.Minute)
		w.wantNothingAwaited()
		w.wantSwitched()
	})
}

func TestMachineThatIsDestroyedAfterItsOffIsNotAwaited(t *testing.T) {
	play(t, onAWS(t), func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.each(w.destroy, "n0")
		w.run(3 * time.Minute)
		w.wantSwitched("off n0")
		w.wantNothingAwaited()
	})
}

func TestPodsLeaveDeletedNodesOnceTheirMachinesAreDestroyed(t *testing.T) {
	for name, tc := range map[string]struct {
		nodes []string
		ready v1.ConditionStatus
	}{
		"deleted while Ready": {[]string{"n1"}, v1.ConditionTrue},
		"deleted while down":  {[]string{"n1"}, v1.ConditionUnknown},
		"more than may fail":  {[]string{"n1", "n2", "n3"}, v1.ConditionTrue},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, onAWS(t), func(w *world) {
				w.run(30 * time.Second)
				w.each(func(m *machine) { isolate(m); w.setReady(m.name, tc.ready); w.deleteNode(m) }, tc.nodes...)
				w.run(50 * time.Second) // the machines still write
				w.each(w.destroy, tc.nodes...)
				w.await("the pods run elsewhere", time.Minute, w.allRun)
				w.wantNothingAwaited()
				w.wantSwitched()
			})
		})
	}
}

func TestDestroyedMachineOfAnUnprovenEntryFreesNothing(t *testing.T) {
	s := onAWS(t)
	s.prepare = func(w *world) { w.machine("n1").report.ProviderID = "aws://n1" }
	play(t, s, func(w *world) {
		w.each(func(m *machine) { isolate(m); m.report.Destroyed = true; w.deleteNode(m) }, "n1")
		w.run(90 * time.Second)
		if events := w.eventsWith("PowerMachineDestroyed"); len(events) > 0 {
			t.Errorf("events %q", events)
		}
	})
}

func TestEndOfAnInstanceThatMayNotBeStoppedIsNoticed(t *testing.T) {
	s := onAWS(t)
	s.idle = true
	play(t, s, func(w *world) {
		w.do(func() { denyN4(w); w.startLeader() })
		w.run(30 * time.Second)
		w.each(w.destroy, "n4")
		w.await("the pod runs elsewhere", 30*time.Second, w.allRun)
		w.wantSwitched()
	})
}
