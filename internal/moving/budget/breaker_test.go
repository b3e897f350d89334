package budget

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestLimit(t *testing.T) {
	for _, tc := range []struct {
		share string
		nodes int
		want  int
	}{
		{"20%", 0, 1}, {"20%", 1, 1}, {"20%", 2, 1}, {"20%", 3, 1}, {"20%", 9, 1}, {"20%", 10, 2}, {"20%", 14, 2},
		{"90%", 2, 1}, {"90%", 3, 1}, {"90%", 4, 1}, {"90%", 5, 2}, {"50%", 10, 4}, {"99%", 100, 49},
		{"100%", 3, -1}, {"1%", 10, 1}, {"3", 10, 3}, {"3", 6, 2}, {"100", 10, 4},
	} {
		if got := breakerLimit(intstr.Parse(tc.share), tc.nodes); got != tc.want {
			t.Errorf("%s of %d nodes: %d may fail, want %d", tc.share, tc.nodes, got, tc.want)
		}
	}
}

// losing is a domain in which so many nodes have lost a volume.
func losing(nodes, limit int) Domain {
	return Domain{Count: Count{Nodes: 100, Failing: make([]string, nodes)}, Limit: limit, Lost: make([]string, nodes)}
}

func TestBreakerStates(t *testing.T) {
	const cooldown = 5 * time.Minute
	noon := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	at := func(minutes int) time.Time { return noon.Add(time.Duration(minutes) * time.Minute) }
	b := Breaker{}
	step := func(minute, failing, underWay int, want string) {
		t.Helper()
		if b = b.next(at(minute), cooldown, losing(failing, 2), underWay); b.State() != want {
			t.Fatalf("minute %d: %s %+v, want %s", minute, b.State(), b, want)
		}
	}
	step(0, 2, 0, status.BreakerClosed)
	step(1, 3, 0, status.BreakerOpen)
	step(5, 0, 0, status.BreakerOpen)
	step(6, 3, 0, status.BreakerHalfOpen)
	step(8, 3, 1, status.BreakerHalfOpen)
	if b = b.failed(at(8), cooldown).failed(at(8), cooldown); b.Until != at(18) {
		t.Fatalf("after two trials that failed together: open until %s, want 12:18", b.Until)
	}
	step(17, 3, 0, status.BreakerOpen)
	step(18, 3, 0, status.BreakerHalfOpen)
	for minute, pause := range []int{20, 40, 60, 60} {
		if b = b.failed(at(minute), cooldown); b.Until != at(minute+pause) {
			t.Fatalf("failure %d: a pause of %s, want %d minutes", minute+2, b.Until.Sub(at(minute)), pause)
		}
		b = b.next(b.Until, cooldown, losing(3, 2), 0)
	}
	for round, want := range []int{1, 2, 4, 8} {
		if b.Trials != want {
			t.Fatalf("round %d: %d trials, want %d", round+1, b.Trials, want)
		}
		for range want {
			b = b.succeeded()
		}
	}
	// Two nodes that stay broken are within the limit, and no mass failure.
	step(200, 2, 1, status.BreakerHalfOpen)
	step(201, 2, 0, status.BreakerHalfOpen)
	step(205, 2, 0, status.BreakerHalfOpen)
	step(206, 2, 0, status.BreakerClosed)
	step(207, 3, 0, status.BreakerOpen)
	step(212, 0, 0, status.BreakerClosed)
	step(213, 3, 0, status.BreakerOpen)
	// A trial that failed, and whose pod runs after all, begins the next ones.
	if b = b.succeeded(); b.State() != status.BreakerHalfOpen || b.Trials != 2 {
		t.Fatalf("after a late success: %+v", b)
	}
	if b = b.next(at(214), cooldown, losing(9, NoLimit), 3); b != (Breaker{}) {
		t.Fatalf("switched off: %+v", b)
	}
}
