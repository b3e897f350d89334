package budget

import (
	"testing"
	"time"
)

func TestBackoff(t *testing.T) {
	b := Backoff{Free: 3, Initial: time.Minute, Max: 30 * time.Minute}
	for moves, want := range []time.Duration{0, 0, 0, time.Minute, 2 * time.Minute, 4 * time.Minute, 8 * time.Minute, 16 * time.Minute, 30 * time.Minute} {
		if got := b.after(moves); got != want {
			t.Errorf("after %d moves: %s, want %s", moves, got, want)
		}
	}
	if got := b.after(1 << 20); got != b.Max {
		t.Errorf("after very many moves: %s", got)
	}
}
