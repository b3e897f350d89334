package survey

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestTheAdminOfANamespaceGetsTheForecastAsAnEvent(t *testing.T) {
	asks := func() map[string]string { return map[string]string{annotationForecast: "enabled"} }
	for name, annotate := range map[string]func(*fixture){
		"on the pod": func(f *fixture) {
			fakeapi.Edit(f.api, namespace, "db-0", func(pod *v1.Pod) { pod.Annotations = asks() })
		},
		"on the claim": func(f *fixture) {
			fakeapi.Edit(f.api, namespace, "db-0", func(claim *v1.PersistentVolumeClaim) { claim.Annotations = asks() })
		},
	} {
		run(t, name, func(t *testing.T, f *fixture) {
			recorder := record.NewFakeRecorder(100)
			wantEvents := func(starts ...string) {
				t.Helper()
				var got []string
				for len(recorder.Events) > 0 {
					got = append(got, <-recorder.Events)
				}
				want(t, got, func(event string) string { return event[:strings.IndexAny(event, ".:")] }, starts...)
			}
			const moves = "Normal FailoverForecast If its volume were lost, the pod would move"
			f.cfg.Recorder = recorder
			f.start()
			annotate(f)
			if problems := f.report(Query{}).Instance.Problems; len(problems) > 0 {
				t.Errorf("the annotation causes the problems %v", problems)
			}
			wantEvents() // neither without the annotation, nor for a request
			advance(3 * minInterval)
			wantEvents(moves)
			advance(events.RepeatAfter)
			wantEvents(moves)
			fakeapi.Edit(f.api, namespace, "db-0", func(pod *v1.Pod) { optOut(pod, nil) })
			advance(2 * minInterval)
			wantEvents("Warning FailoverForecast If its volume were lost, the pod would stay (OptedOut)")
		})
	}
}

func TestAForecastEventWarnsAndNamesNoOtherPod(t *testing.T) {
	moves := status.Outcome{Result: status.Moves}
	for text, c := range map[string]struct {
		deadNode            status.Outcome
		unwatched, problems []string
	}{
		"no fence would be available": {deadNode: status.Outcome{Result: status.Blocked, Reason: "NoFence", Message: "pod bank/db", Remedy: "annotate bank/db"}},
		"only in enforce mode":        {deadNode: status.Outcome{Result: status.Moves, Observed: true}},
		"is not proven":               {deadNode: status.Outcome{Result: status.Moves, Unproven: true}},
		"is unknown":                  {},
		"does not cover claim logs":   {deadNode: moves, unwatched: []string{"logs"}},
		"(MissingPermission)":         {deadNode: moves, problems: []string{status.MissingPermission}},
	} {
		eventType, message := describeForecast(&status.Pod{LostPath: moves, DeadNode: c.deadNode, Unwatched: c.unwatched}, c.problems)
		if eventType != v1.EventTypeWarning || !strings.Contains(message, text) || strings.Contains(message, "bank") {
			t.Errorf("got the %s event %q, want a Warning with %q", eventType, message, text)
		}
	}
}

// Any user can run a pod that looks like an operator.
func TestOperatorOfOtherPodsIsNotInTheForecastEvent(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		recorder := record.NewFakeRecorder(100)
		f.cfg.Recorder = recorder
		f.cfg.Problems = func() []status.Problem { return []status.Problem{{Code: "OperatorOnOneNode"}} }
		fakeapi.Edit(f.api, namespace, "db-0", func(pod *v1.Pod) { pod.Annotations = map[string]string{annotationForecast: "enabled"} })
		f.start()
		advance(3 * minInterval)
		if event := <-recorder.Events; strings.Contains(event, "OperatorOnOneNode") {
			t.Errorf("the event is %q", event)
		}
	})
}
