package main

import (
	"math"
	"slices"
	"time"
)

// Sample is one move, by the API server's clock.
type Sample struct {
	Pod  string `json:"pod"`
	From string `json:"from"`
	To   string `json:"to"`
	// Signal is when the node's status said that it has stopped responding; nil for a lost path.
	Signal *time.Time `json:"signal,omitempty"`
	// Off is when the node was powered off, or the path was lost.
	Off time.Time `json:"off"`
	// Accepted is when the first eviction or deletion of the pod was, or the taint that
	// keeps pods off a node that was powered off.
	Accepted time.Time `json:"accepted"`
	// Attached is when the volume was attached elsewhere.
	Attached time.Time `json:"attached"`
	// Wrote is when the pod wrote its first line elsewhere, where that was awaited.
	Wrote time.Time `json:"wrote,omitzero"`
}

func signalToAccepted(s Sample) time.Duration { return s.Accepted.Sub(*s.Signal) }

func acceptedToAttached(s Sample) time.Duration { return s.Attached.Sub(s.Accepted) }

func offToAccepted(s Sample) time.Duration { return s.Accepted.Sub(s.Off) }

func offToWrote(s Sample) time.Duration { return s.Wrote.Sub(s.Off) }

func pick(samples []Sample, what func(Sample) time.Duration) []time.Duration {
	picked := make([]time.Duration, 0, len(samples))
	for _, s := range samples {
		picked = append(picked, what(s))
	}
	return picked
}

// Stats are in seconds. Percentiles are by nearest rank: of fewer than a
// hundred samples the 99th is the largest.
type Stats struct {
	N   int     `json:"n"`
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
	Max float64 `json:"max"`
}

func statsOf(durations []time.Duration) Stats {
	if len(durations) == 0 {
		return Stats{}
	}
	sorted := slices.Sorted(slices.Values(durations))
	rank := func(p float64) float64 {
		return sorted[int(math.Ceil(p*float64(len(sorted))))-1].Seconds()
	}
	return Stats{N: len(sorted), P50: rank(0.50), P99: rank(0.99), Max: sorted[len(sorted)-1].Seconds()}
}
