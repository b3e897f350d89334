package faults

import (
	"slices"
	"testing"
)

// Requests are counted per process, and a disarmed trap kills nothing.
func TestTrap(t *testing.T) {
	killed := 0
	trap := &trap{kill: func() { killed++ }}
	died := trap.arm(crash{point{"a", 2}, before}, crash{point{"a", 1}, after}, crash{point{"a", 1}, replyLost})
	for i, step := range []struct {
		what string
		want phase
	}{{"a", ""}, {"b", ""}, {"a", before}, {"b", ""}, {"a", after}} {
		got := trap.enter(step.what)
		if got != step.want {
			t.Fatalf("request %d, %s: %q, want %q", i, step.what, got, step.want)
		}
		if got != "" {
			trap.fire()
			<-died
		}
	}
	trap.disarm()
	if got := trap.enter("a"); got != "" || killed != 2 {
		t.Errorf("%q after the play, %d killed", got, killed)
	}
	if seen := trap.clear(); !slices.Equal(seen, []point{{"a", 1}}) {
		t.Errorf("the last process has made %v", seen)
	}
}
