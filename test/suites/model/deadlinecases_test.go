package model

import (
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// These tests check the judge of the pager. No ha-sidecar runs in them, so they make up its alerts.

// judgeAlerts shows the same alerts to the judge in each second. It returns how long it took to find a fault, or never.
func (j *pagerJudge) judgeAlerts(podsByNamespace map[string]int, within time.Duration) time.Duration {
	for passed := time.Second; passed <= within; passed += time.Second {
		j.w.run(time.Second)
		j.w.do(j.notePods)
		j.judge(podsByNamespace)
		if j.fault != "" {
			return passed
		}
	}
	return never
}

func TestJudgeMissesAPageAtTheTimeOfItsRule(t *testing.T) {
	nothing := func(*world, *machine) {}
	pause := func(w *world, m *machine) { w.annotate(m.name, volume.AnnotationPaused, "true") }
	hang := func(_ *world, m *machine) { hangKubelet(m) }
	for name, c := range map[string]struct {
		setup         setup
		before, fault func(*world, *machine)
		want          time.Duration
	}{
		"a dead node with a fence":    {setup{}, nothing, hang, outagePagesAfter},
		"a dead node without a fence": {setup{noPower: true}, nothing, hang, obstaclePagesAfter},
		"a pause before the failure":  {setup{noPower: true}, pause, hang, maintenancePagesAfter},
		"a pause after the failure":   {setup{}, nothing, func(w *world, m *machine) { hang(w, m); pause(w, m) }, obstaclePagesAfter},
		"a pause and a lost path":     {setup{}, pause, func(_ *world, m *machine) { m.losePaths() }, obstaclePagesAfter},
		"a pause and a second writer": {setup{}, func(w *world, m *machine) { pause(w, m); w.addFileUser("notes", m.name) }, hang, obstaclePagesAfter},
		"a graceful shutdown":         {setup{}, nothing, func(w *world, m *machine) { w.shutDownGracefully(m, reportsShutdown) }, maintenancePagesAfter},
		"a dead array":                {setup{}, nothing, func(w *world, _ *machine) { w.setStorage(storageFails) }, obstaclePagesAfter},
		"a hung runtime":              {setup{}, nothing, func(_ *world, m *machine) { hangRuntime(m) }, outagePagesAfter},
	} {
		t.Run(name, func(t *testing.T) {
			c.setup.idle = true
			play(t, c.setup, func(w *world) {
				j := newPagerJudge(w)
				w.each(func(m *machine) { c.before(w, m) }, "n1")
				j.judgeAlerts(nil, time.Minute)

				w.each(func(m *machine) { c.fault(w, m) }, "n1")
				got := j.judgeAlerts(nil, 2*maintenancePagesAfter)

				if want := c.want + visibleWithin; got < want || got > want+machineStopsAfter {
					t.Errorf("the judge objects after %v, want %v: %s", got, want, j.fault)
				}
			})
		})
	}
}

func TestJudgeComparesTheAlertsWithThePods(t *testing.T) {
	for name, c := range map[string]struct {
		after  time.Duration
		alerts map[string]int
		want   string
	}{
		"both pods page":      {100 * time.Second, map[string]int{namespace: 2}, ""},
		"they page too early": {70 * time.Second, map[string]int{namespace: 2}, "a false page"},
		"one pod is left out": {100 * time.Second, map[string]int{namespace: 1}, "a page is missing"},
		"a third pod pages":   {100 * time.Second, map[string]int{namespace: 3}, "a false page"},
		"another namespace":   {100 * time.Second, map[string]int{namespace: 2, "other": 1}, "a false page"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{idle: true, noPower: true}, func(w *world) {
				j := newPagerJudge(w)
				w.cut("n1", "n2")
				j.judgeAlerts(nil, c.after)

				j.judgeAlerts(c.alerts, time.Minute)

				if (j.fault == "") != (c.want == "") || !strings.Contains(j.fault, c.want) {
					t.Errorf("the judge finds %q, want %q", j.fault, c.want)
				}
			})
		})
	}
}

func TestJudgeRejectsAPageThatEndsBeforeItsOutage(t *testing.T) {
	play(t, setup{idle: true, noPower: true}, func(w *world) {
		j := newPagerJudge(w)
		w.cut("n1")
		j.judgeAlerts(nil, 100*time.Second)
		j.judgeAlerts(map[string]int{namespace: 1}, time.Minute)

		if got := j.judgeAlerts(nil, time.Minute); got != 2*time.Second {
			t.Errorf("the judge objects after %v, and not at the second scrape: %s", got, j.fault)
		}
	})
}

func TestJudgeRejectsAPageThatOutlastsItsOutage(t *testing.T) {
	play(t, setup{idle: true}, func(w *world) {
		j := newPagerJudge(w)
		w.cut("n1")
		j.judgeAlerts(nil, 2*time.Minute)
		w.each(w.reconnect, "n1")

		got := j.judgeAlerts(map[string]int{namespace: 1}, time.Minute)

		if got < pageEndsWithin || got > 2*pageEndsWithin {
			t.Errorf("the judge objects after %v: %s", got, j.fault)
		}
	})
}
