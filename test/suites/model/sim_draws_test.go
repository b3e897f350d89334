package model

import (
	"crypto/sha256"
	"encoding/binary"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// This file has the random numbers of all histories.

var (
	firstSeed = flag.Uint64("first", 1, "the seed of the first history; each has the next one")
	histories = flag.Uint64("histories", 6, "how many are played")
)

// history draws a scenario before its world exists, and then plays it. Only one goroutine may draw from it.
type history struct {
	*world
	seed, stream uint64
	random       *rand.Rand
}

// newHistory returns the history of a seed. With a stream of its own, a property draws other numbers than the others.
func newHistory(seed, stream uint64) *history {
	return &history{seed: seed, stream: stream, random: rand.New(rand.NewPCG(seed, stream))}
}

// about returns a history whose draws follow from the seed and the key alone, whatever has been drawn before.
// Any goroutine may call it.
func (h *history) about(key ...any) *history {
	return newHistory(h.seed, hashOf(h.stream, key))
}

func hashOf(values ...any) uint64 {
	sum := sha256.Sum256(fmt.Appendln(nil, values...))
	return binary.BigEndian.Uint64(sum[:])
}

func (h *history) oneIn(n int) bool { return h.random.IntN(n) == 0 }

func oneOf[T any](h *history, choices ...T) T { return choices[h.random.IntN(len(choices))] }

func (h *history) seconds(least, most int) time.Duration {
	return time.Duration(least+h.random.IntN(most-least+1)) * time.Second
}

func pick[T any](h *history, from map[string]T) (string, T) {
	name := oneOf(h, slices.Sorted(maps.Keys(from))...)
	return name, from[name]
}

// drawLags returns how far the caches of ha-sidecar are behind, by resource.
func (h *history) drawLags() map[string]time.Duration {
	lags := map[string]time.Duration{}
	for _, resource := range []string{"nodes", "pods", "leases", "volumeattachments"} {
		lags[resource] = oneOf(h, 0, h.seconds(0, 3))
	}
	return lags
}
