package model

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
	_ "unsafe" // go:linkname needs it.

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
)

// jitterSource is the variable from which wait.Jitter takes its random numbers. The retries of ha-sidecar use it, and
// so do client-go's informers and leader election, to which no stand-in can be passed.
//
//go:linkname jitterSource k8s.io/apimachinery/pkg/util/wait.jitterRand
var jitterSource func() float64

// seedJitter makes each jitter follow from the virtual time and the name of the test, which contains the seed of a
// history. With one sequence of numbers, the order of goroutines would decide which of them gets which number.
func seedJitter(t *testing.T) {
	t.Helper()
	unseeded := jitterSource
	t.Cleanup(func() { jitterSource = unseeded })

	seed := hashOf(t.Name())
	jitterSource = func() float64 {
		return rand.New(rand.NewPCG(seed, hashOf(time.Now().UnixNano()))).Float64()
	}
}

func TestJitterRepeatsWithItsWorld(t *testing.T) {
	sample := func() (delays []time.Duration) {
		play(t, setup{idle: true}, func(w *world) {
			for range 3 {
				delays = append(delays, backoff.Jitter(time.Minute))
				w.run(time.Second)
			}
		})
		return delays
	}

	first := sample()
	if second := sample(); !slices.Equal(first, second) {
		t.Errorf("the delays are %v, and then %v", first, second)
	}
	if first[0] == first[1] {
		t.Errorf("the delays do not vary: %v", first)
	}
}
