package model

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the fences that a user has declared, and has not tested.

// wantOnlyWriter fails unless a workload is still written on its node, and only there, when Kubernetes' last timer has run out.
func (w *world) wantOnlyWriter(workload, node string) {
	w.t.Helper()
	w.run(15 * time.Minute)
	w.do(func() {
		if writers := w.writersOf(workload); len(writers) != 1 || writers[0].name != node {
			w.t.Errorf("%d machines write volume %s, want only %s", len(writers), workload, node)
		}
	})
}

// wantRefusal fails unless a forecast keeps its pod, and names a setting.
func (w *world) wantRefusal(o status.Outcome, setting string) {
	w.t.Helper()
	if o.Result != status.Blocked || !strings.Contains(o.Message+o.Remedy, setting) {
		w.t.Errorf("the forecast is %+v, want a refusal that names %s", o, setting)
	}
}

// forecastOfFence returns the forecast for a dead node by the process that has the storage fence, or else by the leader.
func (w *world) forecastOfFence(pod string) status.Outcome {
	w.t.Helper()
	if !w.sidecar {
		return w.forecast(pod).DeadNode
	}

	for _, p := range w.statusOf(w.besideDriver).Pods {
		if p.Name == pod {
			return p.DeadNode
		}
	}
	w.t.Fatalf("the sidecar has no forecast for pod %s", pod)
	return status.Outcome{}
}

func TestUntestedFenceIsNotUsed(t *testing.T) {
	for name, s := range map[string]setup{
		"the sidecar's detach":        {sidecar: true, storageFence: classfence.Detach, noPower: true},
		"the sidecar's network fence": {sidecar: true, storageFence: classfence.Network, noPower: true},
		"a declared detach":           {detachFence: true, noPower: true},
		"swapped power entries":       {file: swappedEntries},
		"a pattern for all machines":  {},
	} {
		t.Run(name, func(t *testing.T) {
			s.untested = true
			play(t, s, func(w *world) {
				w.do(func() { w.storage.shares.Insert("db-3") })
				w.run(time.Minute)
				w.wantRefusal(w.forecastOfFence("db-3"), "requireProof")

				w.each(isolate, "n3")
				w.awaitPage(2*time.Minute + scrapeEvery)
				w.wantOnlyWriter("db-3", "n3")
				w.wantSwitched()
			})
		})
	}
}

func TestUntestedFenceThatIsAcceptedProtectsNoPod(t *testing.T) {
	for name, s := range map[string]setup{
		"the sidecar's detach": {sidecar: true, storageFence: classfence.Detach, noPower: true},
		"a declared detach":    {detachFence: true, noPower: true},
		"a power entry":        {file: rightEntries + "requireProof: false"},
	} {
		t.Run(name, func(t *testing.T) {
			s.untested = true
			s.commonFlags = []string{"--require-proof=false"}
			play(t, s, func(w *world) {
				w.run(time.Minute)
				if o := w.forecastOfFence("db-3"); o.Result != status.Moves || o.Protected() {
					t.Errorf("the forecast is %+v", o)
				}

				w.each(isolate, "n3")
				w.await("the pod runs elsewhere", 2*time.Minute, w.allRun)
			})
		})
	}
}

func TestResultsThatMayNotBeReadAreNoPass(t *testing.T) {
	forbid := func(w *world) {
		w.api.SetFault(func(a clienttesting.Action) (before, after error) {
			if get, ok := a.(clienttesting.GetAction); ok && get.GetName() == classfence.ResultsConfigMap {
				return apierrors.NewForbidden(v1.Resource("configmaps"), get.GetName(), errors.New("no role")), nil
			}
			return nil, nil
		})
	}
	failTest := func(w *world) {
		fakeapi.Edit(w.api, namespace, classfence.ResultsConfigMap, func(results *v1.ConfigMap) {
			for key := range results.Data {
				results.Data[key] = `{"version":1,"outcome":"Failed"}`
			}
		})
	}
	sidecar := setup{sidecar: true, storageFence: classfence.Detach, noPower: true}
	fromStart := sidecar
	fromStart.prepare = forbid
	accepting := fromStart
	accepting.commonFlags = []string{"--require-proof=false"}

	for name, s := range map[string]setup{
		"a sidecar that never had the right":     fromStart,
		"a sidecar that accepts untested fences": accepting,
		"a sidecar that loses the right":         sidecar,
		"ha-sidecar cluster loses the right":     {detachFence: true, noPower: true},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.do(func() {
					forbid(w)
					failTest(w)
					w.storage.shares.Insert("db-3")
				})
				w.run(time.Minute)
				w.wantRefusal(w.forecastOfFence("db-3"), classfence.ResultsConfigMap)

				w.each(isolate, "n3")
				w.wantOnlyWriter("db-3", "n3")
			})
		})
	}
}

func TestRemedyForAnUntestedPowerEntryIsItsTestWithRealNames(t *testing.T) {
	play(t, setup{untested: true}, func(w *world) {
		w.run(time.Minute)
		const command = "`kubectl ha-sidecar power test n1`"
		if o := w.forecast("db-1").DeadNode; !strings.Contains(o.Remedy, command) || strings.Contains(o.Remedy, "repair") {
			t.Errorf("the forecast is %+v", o)
		}
		if nodes := w.status().Instance.NeedRebootTest; len(nodes) != len(w.machines) {
			t.Errorf("status asks for a reboot test of %v", nodes)
		}

		w.cut("n1")
		w.run(2 * time.Minute)
		if o := w.outageOf("db-1"); o.Reason != "NoPowerFence" || strings.Contains(o.Remedy, "power test") {
			t.Errorf("a node that has failed cannot be tested, but the outage is %+v", o)
		}
		if nodes := w.status().Instance.NeedRebootTest; slices.Contains(nodes, "n1") {
			t.Errorf("status asks for a reboot test of %v", nodes)
		}
	})
}
