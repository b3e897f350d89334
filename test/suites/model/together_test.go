package model

import (
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

var (
	sidecarFence = setup{sidecar: true, noPower: true, storageFence: classfence.Detach}
	byLeaseAlone = setup{sidecar: true, noPower: true, storageFence: classfence.Detach, commonFlags: []string{byLease}, prepare: func(w *world) {
		for _, m := range w.machines {
			m.filtered = true
		}
	}}
)

// cutThreeAfterSpreadRenewals cuts more nodes than the limit allows. The Lease of n0 is then 9 s older than the others.
func (w *world) cutThreeAfterSpreadRenewals() {
	w.run(time.Minute)
	w.each(w.renew, "n0")
	w.run(9 * time.Second)
	w.each(w.renew, "n1", "n2")
	w.cut("n0", "n1", "n2")
}

func (w *world) wantNoFenceFor(d time.Duration) {
	w.run(d)
	w.wantSwitched()
	w.each(func(m *machine) {
		if len(m.fenced) > 0 {
			w.t.Errorf("%s is fenced", m.name)
		}
	}, "n0", "n1", "n2")
}

func (w *world) deleteLease(m *machine) {
	fakeapi.Delete[coordinationv1.Lease](w.api, v1.NamespaceNodeLease, m.name)
}

func (w *world) tripleLease(m *machine) {
	m.renewsEvery = 3 * renewInterval
	fakeapi.Edit(w.api, v1.NamespaceNodeLease, m.name, func(lease *coordinationv1.Lease) { lease.Spec.LeaseDurationSeconds = new(int32(120)) })
}

// Kubelets renew at different moments. Kubernetes gives the first node up before the others are overdue if its grace
// period is short, or if its own watch of the Leases is behind.
func TestMassFailureIsSeenWholeBeforeItsFirstNodeFails(t *testing.T) {
	for name, tc := range map[string]struct {
		setup
		// givenUpAt is the age of n0's Lease at which it becomes Unknown.
		givenUpAt time.Duration
	}{
		"a grace period of 20 s":        {setup{}, 20 * time.Second},
		"a grace period of 28 s":        {setup{}, 28 * time.Second},
		"Kubernetes has lost its watch": {setup{}, 9 * time.Second},
		"the detach fence":              {setup{detachFence: true, noPower: true}, 20 * time.Second},
		"a sidecar's fence":             {sidecarFence, 20 * time.Second},
		"by the Lease alone":            {byLeaseAlone, monitorGrace},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, tc.setup, func(w *world) {
				w.cutThreeAfterSpreadRenewals()
				w.run(tc.givenUpAt - 9*time.Second)
				w.do(func() { w.setReady("n0", v1.ConditionUnknown) })
				w.wantNoFenceFor(2 * time.Minute)
			})
		})
	}
}

// While any Lease is late, the ports of the other nodes are probed too, so a silence can begin before its Lease is late.
func TestSilentNodesAreCountedWholeBeforeTheFirstFails(t *testing.T) {
	for phase := range 4 {
		play(t, setup{nodes: 9, commonFlags: []string{byLease}}, func(w *world) {
			w.each(func(m *machine) { m.renewsEvery = 2 * renewInterval }, "n8")
			w.run(time.Minute + time.Duration(2+5*phase)*time.Second)
			w.each(w.renew, "n0")
			w.run(9 * time.Second)
			w.each(w.renew, "n1", "n2")
			w.each(isolate, "n0", "n1", "n2")
			w.run(2 * time.Minute)
			w.wantSwitched()
		})
	}
}

func TestMassFailureIsSeenWholeWhateverBecomesOfItsLeases(t *testing.T) {
	stories := map[string]func(*world){
		"the first Lease is deleted": func(w *world) {
			w.cutThreeAfterSpreadRenewals()
			w.run(11 * time.Second)
			w.each(w.deleteLease, "n0")
			w.do(func() { w.setReady("n0", v1.ConditionUnknown) })
		},
		"the first Node is deleted with its Lease": func(w *world) {
			w.cutThreeAfterSpreadRenewals()
			w.run(15 * time.Second)
			w.each(w.deleteNode, "n0")
			w.each(w.deleteLease, "n0")
		},
		"all three Leases are deleted": func(w *world) {
			w.cutThreeAfterSpreadRenewals()
			w.each(w.deleteLease, "n0", "n1", "n2")
		},
		"the other Leases last longer": func(w *world) {
			w.each(w.tripleLease, "n1", "n2")
			w.cutThreeAfterSpreadRenewals()
		},
		"an outage of the API server outlasts the wait for the others": func(w *world) {
			w.cutThreeAfterSpreadRenewals()
			w.do(func() { w.setReady("n0", v1.ConditionUnknown) })
			w.run(17 * time.Second)
			w.do(func() { w.setAPIDown(true) })
			w.run(90 * time.Second)
			w.do(func() { w.setAPIDown(false) })
		},
		"the first is not renewed after an outage of the API server": func(w *world) {
			w.run(time.Minute)
			w.do(func() { w.setAPIDown(true) })
			w.run(30 * time.Second)
			w.do(func() { w.setAPIDown(false) })
			w.run(9 * time.Second)
			w.each(w.renew, "n1", "n2")
			w.cut("n0", "n1", "n2")
		},
	}
	fences := map[string]setup{
		"power":   {},
		"detach":  {detachFence: true, noPower: true},
		"sidecar": sidecarFence,
	}
	for name, story := range stories {
		for fence, s := range fences {
			t.Run(name+"/"+fence, func(t *testing.T) {
				play(t, s, func(w *world) {
					story(w)
					w.wantNoFenceFor(2 * time.Minute)
				})
			})
		}
	}
}

func TestNodeWithoutALeaseDoesNotFailByIt(t *testing.T) {
	play(t, byLeaseAlone, func(w *world) {
		w.run(time.Minute)
		w.each(w.renew, "n0")
		w.each(w.deleteLease, "n0")
		w.each(func(m *machine) { m.renewAt = time.Now().Add(35 * time.Second) }, "n0")
		w.wantNoFenceFor(time.Minute)
	})
}
