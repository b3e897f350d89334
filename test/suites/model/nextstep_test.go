package model

import (
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestBudgetPagesOnlyIfItKeepsThePod(t *testing.T) {
	loseGuardedPath := func(w *world) {
		w.each(func(m *machine) { w.addBudget("db-1"); m.losePaths() }, "n1")
	}
	t.Run("it is overridden", func(t *testing.T) {
		play(t, setup{flags: []string{"--override-pdb"}}, func(w *world) {
			loseGuardedPath(w)
			w.runWithoutPage(2 * time.Minute)
		})
	})
	t.Run("it is not", func(t *testing.T) {
		play(t, setup{detachFence: true, noPower: true}, func(w *world) {
			loseGuardedPath(w)
			w.awaitPage(2 * time.Minute)
			if got := w.forecast("db-1"); !got.DeadNode.Protected() || got.LostPath.Protected() {
				t.Errorf("the forecast is %+v", got)
			}
		})
	})
}

func TestFailoverThatGoesWellHasANextStepAndNoRemedy(t *testing.T) {
	for name, s := range map[string]setup{"power": {}, "detach": {detachFence: true, noPower: true}, "both, by the Lease": {detachFence: true, commonFlags: quickest}} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.run(time.Minute)
				w.each(func(m *machine) { isolate(m); w.attacher.attachTakes = 5 * time.Second }, "n1")
				seen := 0
				for range 90 {
					w.run(time.Second)
					for _, o := range w.status().Instance.Outages {
						if seen++; o.Next == "" || !o.NextBy.IsZero() || o.Blocked || o.Remedy+o.Command != "" {
							t.Fatalf("the outage is %+v", o)
						}
					}
				}
				m := w.status().Instance.PastMoves[0]
				times := []time.Time{m.Failed, m.Confirmed, m.Fenced, m.Recreated, m.Attached, m.Recovered}
				for i := range times[1:] {
					if seen == 0 || times[i].IsZero() || times[i].Unix() > times[i+1].Unix() {
						t.Fatalf("after %d answers, the timeline is %v", seen, times)
					}
				}
				w.wantGauge("ha_sidecar_moved_volumes_last_hour", 1)
				w.run(time.Hour)
				w.wantGauge("ha_sidecar_moved_volumes_last_hour", 0)
			})
		})
	}
}

func TestNoMoveIsPromisedThatWouldBeRefused(t *testing.T) {
	for name, s := range map[string]setup{"no fence": {noPower: true}, "observe": {mode: "observe"}} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.cut("n1")
				w.run(35 * time.Second)
				if o := w.outageOf("db-1"); o.Step != status.Detecting || o.Next != "" {
					t.Errorf("the outage is %+v", o)
				}
				w.run(2 * time.Minute)
				if text := fmt.Sprint(w.status().Instance, w.eventsWith("")); strings.Contains(text, "NODE") {
					t.Errorf("a remedy does not name its node: %s", text)
				}
			})
		})
	}
}

func TestPodThatToleratesTheHoldIsNotProtected(t *testing.T) {
	for name, c := range map[string]struct {
		setup       setup
		tolerations []v1.Toleration
		want        string
	}{
		"detach":                {setup{detachFence: true, noPower: true}, toleratesNoSchedule, "ToleratesHold"},
		"power":                 {setup{}, toleratesAll, "ToleratesHold"},
		"power keeps it off":    {setup{}, toleratesNoSchedule, "PowerUnproven"},
		"it tolerates only one": {setup{detachFence: true, noPower: true}, []v1.Toleration{{Key: "dedicated", Operator: v1.TolerationOpExists}}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c.setup.prepare = func(w *world) { w.editWorkload("db-1", func(pod *v1.Pod) { pod.Spec.Tolerations = c.tolerations }) }
			play(t, c.setup, func(w *world) {
				if got := w.forecast("db-1").DeadNode; got.Reason != c.want {
					t.Errorf("the forecast is %+v", got)
				}
			})
		})
	}
}

func TestNoProgressIsPromisedToAPodThatNeedsAPerson(t *testing.T) {
	detach := setup{detachFence: true, noPower: true}
	for name, c := range map[string]struct {
		setup       setup
		cause       func(*world, *machine)
		pagesWithin time.Duration
	}{
		"its node is cordoned": {setup{}, func(w *world, m *machine) { w.editNode(m.name, cordon) }, 9 * time.Minute},
		"its attach fails":     {detach, func(w *world, _ *machine) { w.attacher.publishFails = true }, scrapeEvery},
		"it tolerates the hold": {detach, func(w *world, _ *machine) {
			w.editWorkload("db-1", func(pod *v1.Pod) { pod.Spec.Tolerations = toleratesNoSchedule })
		}, 2 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, c.setup, func(w *world) {
				w.each(func(m *machine) { c.cause(w, m); isolate(m) }, "n1")
				w.run(95 * time.Second) // A step that has failed for less than 30 s is still on time.
				if o := w.outageOf("db-1"); o.Name == "" || o.Next != "" {
					t.Errorf("the outage is %+v", o)
				}
				w.awaitPage(c.pagesWithin)
			})
		})
	}
}
