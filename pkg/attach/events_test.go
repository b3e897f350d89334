package attach

import (
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/events"
)

func TestEventsAreDeduplicated(t *testing.T) {
	now := time.Now()
	l := newLedger(testDriver, func() time.Time { return now })
	l.refs["va"] = &ref{va: &storagev1.VolumeAttachment{}}
	if !l.firstTold("va", "held") || l.firstTold("va", "held") || !l.firstTold("va", "refused") {
		t.Error("want one event for each change of the message")
	}
	now = now.Add(events.RepeatAfter)
	if !l.firstTold("va", "refused") {
		t.Error("a lasting state is not reported again")
	}
	l.forget("va")
	if _, kept := l.reported.Last("va"); kept || l.firstTold("va", "held") {
		t.Error("a deleted VolumeAttachment is still tracked")
	}
}
