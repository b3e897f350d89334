package model

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// outageOfDatabase is zero unless the status has db-0 as down.
func (w *world) outageOfDatabase() status.Outage {
	for _, o := range w.status().Instance.Outages {
		if o.Name == "db-0" {
			return o
		}
	}
	return status.Outage{}
}

func (w *world) hangWithFailingOff() {
	w.do(func() {
		w.devices["n0"] = func(_ context.Context, a action) error {
			if a == actionOff {
				return errNoAnswer
			}
			return nil
		}
	})
	w.cut("n0")
}

func TestPodIsDownAndUnprotectedWhileEveryOffFails(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.hangWithFailingOff()
		w.run(115 * time.Second)
		if o := w.outageOfDatabase(); !o.Blocked || o.Command != "kubectl ha-sidecar confirm-off n0" {
			t.Errorf("the outage is %+v", o)
		}
		if got := w.forecast("db-0"); got.DeadNode.Protected() {
			t.Errorf("the forecast is %+v", got)
		}
		if !strings.Contains(string(must(w.leader.get("/metrics"))), `ha_sidecar_pods_down{blocked="true"`) {
			t.Error("no gauge shows the blocked pod")
		}
	})
}

func TestOldPodThatStaysIsAnOutageWhileItsSetWantsIt(t *testing.T) {
	for name, replicas := range map[string]int32{"wanted": 1, "scaled down": 0} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.do(func() {
					fakeapi.Edit(w.api, namespace, "db-0", func(set *appsv1.StatefulSet) { set.Spec.Replicas = &replicas })
					w.editPod("db-0", func(pod *v1.Pod) { pod.Finalizers = []string{"example.com/keep"} })
				})
				w.cut("n0")
				w.run(3 * time.Minute)
				if o := w.outageOfDatabase(); o.Blocked != (replicas > 0) {
					t.Errorf("the outage is %+v", o)
				}
				if events := w.eventsWith("Volumes [db-0]", "Moved 1 pod"); len(events) > 0 {
					t.Errorf("events %q", events)
				}
			})
		})
	}
}

func TestFinalizerIsNamedAndKeepsNoMachineOff(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.do(func() { w.setFinalizers("db-0", "example.com/keep") })
		w.cut("n0")
		w.await("the machine is back", 5*time.Minute, func() bool { return w.count("on n0") > 0 && w.isInService(w.machine("n0")) })
		if o := w.outageOfDatabase(); !o.Blocked || !strings.Contains(o.Message, "example.com/keep") {
			t.Errorf("the outage is %+v", o)
		}
		w.do(func() { w.setFinalizers("db-0") })
		w.await("the pod runs", time.Minute, w.allRun)
	})
}

func TestMoveIsTimedFromTheFailureUnderTwoLeaders(t *testing.T) {
	play(t, setup{}, func(w *world) {
		failed := time.Now()
		w.hangWithFailingOff()
		w.run(3 * time.Minute)
		w.do(func() { w.kill(time.Second); clear(w.devices) })
		w.run(5 * time.Minute)
		in := w.status().Instance
		i := slices.IndexFunc(in.PastMoves, func(m status.PastMove) bool { return slices.Contains(m.Claims, namespace+"/db-0") })
		if i < 0 || len(in.Outages) > 0 {
			t.Fatalf("moves %+v, and outages %+v", in.PastMoves, in.Outages)
		}
		if m := in.PastMoves[i]; m.Failed.Sub(failed).Abs() > 11*time.Second || m.Recovered.Before(m.Ended) {
			t.Errorf("the node failed at %v, and the move is %+v", failed, m)
		}
		w.wantEvent(outage.EventRecovered, "db-0")
	})
}

func TestNextLeaderListsAPodThatWaitsForTheVolumeOfADeletedNode(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.cut("n0")
		w.do(func() { w.deleteNode(w.machine("n0")); w.forceDelete("db-0") })
		w.run(20 * time.Second)
		w.do(func() { w.kill(time.Second) })
		w.run(time.Minute)
		if w.outageOfDatabase().Name == "" {
			t.Error("the pod is not listed as down")
		}
	})
}
