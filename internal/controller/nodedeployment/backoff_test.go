package nodedeployment

import (
	"math/rand/v2"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"
)

func TestWindowsDouble(t *testing.T) {
	b := newBackoffs(20*time.Second, time.Minute, rand.Float64)
	for attempts, want := range []time.Duration{20 * time.Second, 40 * time.Second, time.Minute, time.Minute} {
		if got := b.window(attempts); got != want {
			t.Errorf("after %d tries: %v, want %v", attempts, got, want)
		}
	}
	if got := b.window(1 << 30); got != time.Minute {
		t.Errorf("after very many: %v", got)
	}
}

// Changes of the claim neither shorten nor restart the delay.
func TestTheFirstWaitIsDrawnOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := rapid.Float64Range(0, 0.999999).Draw(t, "draw")
		b := newBackoffs(20*time.Second, time.Minute, func() float64 { return draw })
		first := b.wait("u", start)
		if first < 0 || first >= 20*time.Second {
			t.Fatalf("the first wait is %v", first)
		}
		draw = 0.5
		gone := time.Duration(0)
		for range 5 {
			gone += time.Duration(rapid.Int64Range(0, int64(10*time.Second)).Draw(t, "gone"))
			if got, want := b.wait("u", start.Add(gone)), max(0, first-gone); got != want {
				t.Fatalf("after %v of %v: %v, want %v", gone, first, got, want)
			}
		}
	})
}

func TestDelayAfterAFailure(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := newBackoffs(20*time.Second, time.Minute, rand.Float64)
		lost, noCapacity := rapid.IntRange(0, 5).Draw(t, "lost"), rapid.Bool().Draw(t, "patient")
		for range lost {
			b.fail("u", start, false)
		}
		d := b.fail("u", start, noCapacity)
		least, most := time.Nanosecond, b.window(lost+1)
		if noCapacity {
			least, most = 30*time.Second, time.Minute
		}
		if d < least || d > most {
			t.Fatalf("after %d, no capacity %v: %v, want %v to %v", lost, noCapacity, d, least, most)
		}
		if got := b.wait("u", start.Add(time.Second)); got != max(0, d-time.Second) {
			t.Fatalf("a second later %v are left of %v", got, d)
		}
	})
}

func TestNodeThatReleasedAClaimWaitsLonger(t *testing.T) {
	b := newBackoffs(20*time.Second, time.Minute, func() float64 { return 0.9 })
	if got := b.wait("fresh", start); got != 18*time.Second {
		t.Errorf("%v", got)
	}
	b.succeed("u", start)
	if got := b.wait("u", start.Add(time.Minute)); got != 36*time.Second {
		t.Errorf("the wait is %v after it was given back, want it drawn from twice as long", got)
	}
	b.forget("u")
	if got := b.wait("u", start.Add(time.Minute)); got != 18*time.Second {
		t.Errorf("the wait is %v after another had it", got)
	}
}

func TestUnusedEntriesExpire(t *testing.T) {
	b := newBackoffs(20*time.Second, time.Minute, func() float64 { return 0.5 })
	for i := range 1000 {
		b.wait(types.UID(rune(i)), start)
	}
	now := start
	b.fail("kept", now, false)
	attempts := b.byClaim["kept"].attempts
	for range 10 {
		now = now.Add(time.Minute)
		b.wait("kept", now)
	}
	if len(b.byClaim) != 1 || b.byClaim["kept"].attempts != attempts {
		t.Errorf("%d claims are kept, the one that is asked about with %d tries, want %d", len(b.byClaim), b.byClaim["kept"].attempts, attempts)
	}
}
