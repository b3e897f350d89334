package agent

import (
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// within reports whether ok becomes true within a minute of simulated time.
func within(ok func() bool) bool {
	for range 240 {
		synctest.Wait()
		if ok() {
			return true
		}
		time.Sleep(250 * time.Millisecond)
	}
	return false
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	if !within(ok) {
		t.Fatalf("waited in vain until %s", what)
	}
}

func steadily(t *testing.T, what string, ok func() bool) {
	t.Helper()
	if within(func() bool { return !ok() }) {
		t.Fatalf("no longer true: %s", what)
	}
}
