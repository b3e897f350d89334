package attach

import (
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
)

func TestEventsAreDeduplicated(t *testing.T) {
	now := time.Now()
	l := newLedger(testDriver, func() time.Time { return now })
	l.refs["va"] = &ref{va: &storagev1.VolumeAttachment{}}
	if !l.eventDue("va", "held") || l.eventDue("va", "held") || !l.eventDue("va", "refused") {
		t.Error("want one event for each change of the message")
	}
	now = now.Add(events.RepeatAfter)
	if !l.eventDue("va", "refused") {
		t.Error("a lasting state is not reported again")
	}
	l.forget("va")
	if _, kept := l.reported.Last("va"); kept || l.eventDue("va", "held") {
		t.Error("a deleted VolumeAttachment is still tracked")
	}
}
