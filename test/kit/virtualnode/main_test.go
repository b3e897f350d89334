//go:build integration

package virtualnode

import (
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// bound is how long an event may take on a busy machine.
const bound = 30 * time.Second

// eventually waits until ok, or fails the test.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(bound); !ok(); <-time.After(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}

// steadily checks that something stays as it is for a moment.
func steadily(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(150 * time.Millisecond); time.Now().Before(end); <-time.After(5 * time.Millisecond) {
		if !ok() {
			t.Fatalf("no longer true: %s", what)
		}
	}
}

var t0 = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func conditionTrue(status *v1.PodStatus, kind v1.PodConditionType) bool {
	return slices.ContainsFunc(status.Conditions, func(c v1.PodCondition) bool { return c.Type == kind && c.Status == v1.ConditionTrue })
}
