package nodestate

import (
	"testing"
	"time"
)

func TestFilteredNodeIsProbedAgainWithBackoff(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		missedFor, probedAgo time.Duration
		due                  bool
	}{
		{0, time.Second, true},
		{10 * time.Second, 5 * time.Second, false},
		{time.Hour, 9 * time.Minute, false},
		{time.Hour, 10 * time.Minute, true},
	} {
		l, probedAt := NewLeases(Config{}), now.Add(-c.probedAgo)
		l.seen["n"] = sighting{at: now, renewed: true, lateAfter: time.Minute}
		l.ports["n"] = port{probedAt: probedAt, missedSince: probedAt.Add(-c.missedFor)}
		if due := len(l.findDuePorts(now)) > 0; due != c.due {
			t.Errorf("%+v: due is %v", c, due)
		}
	}
}
