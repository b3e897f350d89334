package model

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// withOperator has the only pod of the operator of db-1, and a bystander, on the node of db-1.
func withOperator(operator string) setup {
	return setup{detachFence: true, noPower: true, prepare: func(w *world) {
		w.handToOperator("db-1", operator, "n1")
		w.addDeployment("bystander", "n1")
	}}
}

func (w *world) isReplaced(deployment string) (replaced bool) {
	w.do(func() { replaced = w.podOfDeployment(deployment).Name != deployment })
	return replaced
}

func (w *world) outageOf(pod string) status.Outage {
	outages := w.status().Instance.Outages
	if w.sidecar {
		outages = append(outages, w.statusOf(w.besideDriver).Instance.Outages...)
	}

	for _, o := range outages {
		if o.Name == pod {
			return o
		}
	}
	return status.Outage{}
}

func TestSlowFailoverReplacesNoBystander(t *testing.T) {
	for name, slow := range map[string]func(*world){
		"the detach": func(w *world) {
			w.stallDetach(attacher{down: true})
			w.run(40 * time.Second)
			w.do(func() { w.attacher.down = false })
		},
		"the attach": func(w *world) { w.stallDetach(attacher{attachTakes: 80 * time.Second}) },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{detachFence: true, noPower: true, prepare: func(w *world) { w.addDeployment("bystander", "n1") }}, func(w *world) {
				slow(w)
				if w.runWithoutPage(2 * time.Minute); w.isReplaced("bystander") {
					t.Error("the bystander was deleted")
				}
			})
		})
	}
}

func TestOperatorOnTheFailedNodeIsReplacedWithoutAPage(t *testing.T) {
	for operator, within := range map[string]time.Duration{knownOperator: 90 * time.Second, unknownOperator: 110 * time.Second} {
		t.Run(operator, func(t *testing.T) {
			play(t, withOperator(operator), func(w *world) {
				w.each(isolate, "n1")
				w.runWithoutPage(within)
				if got := w.isReplaced("bystander"); got != (operator == unknownOperator) {
					t.Errorf("the bystander was replaced: %v", got)
				}
			})
		})
	}
}

// The operator could promote a replica.
func TestOperatorIsReplacedAlthoughItsPodCannotMove(t *testing.T) {
	play(t, withOperator(knownOperator), func(w *world) {
		w.each(func(m *machine) { w.confineToZone(m); isolate(m) }, "n1")
		if w.run(monitorGrace + 15*time.Second); !w.isReplaced(knownOperator) {
			t.Error("the operator stays on the failed node")
		}
	})
}

func TestOperatorThatHasNotOptedInIsForecastAndNamed(t *testing.T) {
	s := withOperator(knownOperator)
	s.flags = []string{"--failover-scope=opt-in"}
	play(t, s, func(w *world) {
		w.do(func() {
			fakeapi.Edit(w.api, namespace, "db-1", func(c *v1.PersistentVolumeClaim) { c.Labels = map[string]string{volume.ScopeKey: "enabled"} })
		})
		w.run(time.Second)
		if got := w.forecast("db-1").DeadNode; got.Protected() || got.Reason != string(move.DependencyOnOneNode) || !strings.Contains(got.Message, "operator") {
			t.Errorf("the forecast is %+v", got)
		}
		w.each(isolate, "n1")
		w.await("the pod is gone", time.Minute, func() bool { return w.pods["db-1"] == nil })
		w.awaitPage(2 * time.Minute)
		if o := w.outageOf("db-1"); !strings.Contains(o.Message, "Cluster db-1 (databases.acme.io)") || w.isReplaced(knownOperator) {
			t.Errorf("the outage is %+v", o)
		}
	})
}
