package survey

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func (f *fixture) gauges() (lines []string) {
	for _, family := range must(f.cfg.Registry.Gather()) {
		for _, m := range family.GetMetric() {
			line := strings.TrimPrefix(family.GetName(), "ha_sidecar_")
			for _, label := range m.GetLabel() {
				line += " " + label.GetName() + "=" + label.GetValue()
			}
			lines = append(lines, fmt.Sprint(line, " ", m.GetGauge().GetValue()))
		}
	}
	return lines
}

func TestOnlyTheLeaderHasGaugesAndTheirLabelsAreCodes(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		const hostile = "\x1b]0;<script>\"}\n\xff"
		f.addPod("db-1", "n0", optOut)
		f.addPod("db-2", "n0", func(pod *v1.Pod, _ *v1.PersistentVolume) {
			pod.Annotations = map[string]string{volume.ScopeKey: hostile}
		})
		f.addPod("other-0", "n0", ofOtherDriver)
		f.addPod("other-1", "n0", func(pod *v1.Pod, pv *v1.PersistentVolume) { optOut(pod, pv); ofOtherDriver(pod, pv) })
		f.addNode("n3")
		f.hold("n3", hostile)
		f.fences, f.policy.MaxFailingNodes.StrVal = nil, "100%"
		f.cfg.Problems = func() []status.Problem { return []status.Problem{{Code: status.FenceUnusable, Message: hostile}} }
		start := f.build(fakeapi.NewInformers)
		want(t, f.gauges(), strings.Clone)
		if r := f.report(Query{}); len(r.Pods) > 0 || !r.Instance.SurveyedAt.IsZero() || len(r.Instance.Problems) != 1 {
			t.Errorf("a standby reports %+v", r)
		}
		start()
		advance(retryInterval)
		want(t, f.gauges(), strings.Clone,
			"held_nodes 1", "moved_volumes_last_hour 0", "protected_pods failure=DeadNode 0", "protected_pods failure=LostPath 1",
			"reports_outages 1", "setup_problems code=FenceUnusable 1", "setup_problems code=InvalidAnnotation 1", "stateful_pods 3", "survey_duration_seconds 0",
			"unprotected_pods failure=DeadNode reason=NoFence 1", "unprotected_pods failure=DeadNode reason=OptedOut 1", "unprotected_pods failure=DeadNode reason=ScopeInvalid 1",
			"unprotected_pods failure=LostPath reason=OptedOut 1", "unprotected_pods failure=LostPath reason=ScopeInvalid 1")
		f.stop()
		want(t, f.gauges(), strings.Clone)
	})
}

// onSurvey calls do in each forecast of node n0.
func (f *fixture) onSurvey(do func()) {
	f.cfg.Unmonitored = func(node string) string {
		if node == "n0" {
			do()
		}
		return ""
	}
}

func TestSurveysTakeAtMostHalfAPercentOfTheTime(t *testing.T) {
	for took, inAnHour := range map[time.Duration]int64{0: 60, 100 * time.Millisecond: 60, 3 * time.Second: 6} {
		run(t, took.String(), func(t *testing.T, f *fixture) {
			var surveys atomic.Int64
			f.onSurvey(func() { surveys.Add(1); time.Sleep(took) })
			f.start()
			if advance(time.Hour - 2*retryInterval); surveys.Load() != inAnHour {
				t.Errorf("%d surveys, want %d", surveys.Load(), inAnHour)
			}
		})
	}
}

func TestRequestGetsANewSurveyOnlyIfThatIsQuick(t *testing.T) {
	for took, pods := range map[time.Duration][]string{onRequestWithin / 2: {"db-0", "db-1"}, onRequestWithin: {"db-0"}} {
		run(t, took.String(), func(t *testing.T, f *fixture) {
			f.onSurvey(func() { time.Sleep(took) })
			f.start()
			advance(10 * time.Second)
			f.addPod("db-1", "n1", nil)
			asked := time.Now()
			r := f.report(Query{})
			if want(t, r.Pods, nameOf, pods...); r.Instance.SurveyedAt.Before(asked) != (took == onRequestWithin) {
				t.Errorf("asked at %v, and surveyed at %v", asked, r.Instance.SurveyedAt)
			}
			want(t, f.report(Query{Pod: "ns/db-1"}).Pods, nameOf, "db-1")
		})
	}
}

func TestSurveyThatPanicsIsRepeated(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		var surveys atomic.Int64
		f.onSurvey(func() {
			if surveys.Add(1) == 1 {
				panic("a bug")
			}
		})
		f.start()
		want(t, f.report(Query{}).Pods, nameOf)
		advance(minInterval)
		want(t, f.report(Query{}).Pods, nameOf, "db-0")
	})
}

func TestProblemOfTheProcessUnprotectsPodsInTheGaugesAndTheReport(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		f.cfg.ProcessCaveats = func() []move.Check {
			return []move.Check{func(*status.Pod, move.Scenario, status.Way) []move.Caveat {
				return []move.Caveat{{Result: status.Blocked, Finding: move.Finding{Reason: move.MissingPermission}}}
			}}
		}
		f.start()
		if gauges := f.gauges(); !slices.Contains(gauges, "unprotected_pods failure=LostPath reason=MissingPermission 1") {
			t.Errorf("the gauges are %q", gauges)
		}
		want(t, f.report(Query{}).Pods, lostPath, "Blocked MissingPermission")
	})
}
