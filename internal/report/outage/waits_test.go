package outage

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestWhenTheWaitOfAMoveIsOverdue(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		before, reason string
		end            time.Time
		want           bool
	}{
		"a step that lasts":      {"Fencing", "Fencing", time.Time{}, true},
		"the next step":          {"Fencing", "Deleting", time.Time{}, false},
		"a delay before its end": {"Maintenance", "Maintenance", now.Add(time.Second), false},
		"a delay past its end":   {"Maintenance", "Maintenance", now.Add(-30 * time.Minute), true},
		"a retry is no end":      {"Fencing", "Fencing", now.Add(time.Second), true},
	} {
		o := &outage{pod: &v1.Pod{}, wait: status.Wait{Reason: c.before, Since: now.Add(-time.Hour)}}
		w := Complete(o.nextWait(explanation{why: move.Finding{Reason: move.Reason(c.reason), Until: c.end}}, now), move.Subject{})
		if IsOverdue(w, now) != c.want {
			t.Errorf("%s: the wait is %+v, want overdue %v", name, w, c.want)
		}
	}
}

func TestEveryStepHasADeadline(t *testing.T) {
	for step, reason := range stepWaits {
		if reason.Deadline().After == 0 {
			t.Errorf("step %s has none", step)
		}
	}
}
