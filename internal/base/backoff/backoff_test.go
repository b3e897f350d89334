package backoff

import (
	"math"
	"testing"
	"time"
)

func TestExponential(t *testing.T) {
	for failures, want := range map[int]time.Duration{0: 3, 1: 3, 2: 6, 3: 12, 4: 24, 5: 25, 64: 25, math.MaxInt: 25} {
		if got := Exponential(3, 25, failures); got != want {
			t.Errorf("after %d failures: %d, want %d", failures, got, want)
		}
	}
}

func TestJitterSpreadsByAFifth(t *testing.T) {
	lowest, highest := time.Hour, time.Duration(0)
	for range 1000 {
		d := Jitter(100 * time.Second)
		lowest, highest = min(lowest, d), max(highest, d)
	}
	if lowest.Truncate(5*time.Second) != 80*time.Second || highest.Truncate(5*time.Second) != 115*time.Second {
		t.Errorf("from %v to %v, want 80 to 120 s", lowest, highest)
	}
}
