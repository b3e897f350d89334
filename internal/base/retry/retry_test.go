package retry

import (
	"testing"
	"time"
)

func TestDelay(t *testing.T) {
	for failures, want := range map[int]time.Duration{1: 250 * time.Millisecond, 3: time.Second, 100: 10 * time.Second} {
		if got := Delay(failures); got != want {
			t.Errorf("after %d failures: %v, want %v", failures, got, want)
		}
	}
}
