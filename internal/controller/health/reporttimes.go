package health

import "time"

// reportTimes tracks when each node monitor last wrote its report. Only an observed change counts, timed by the local
// clock: the first report may be old, and the node's clock may be wrong.
type reportTimes struct {
	nodes map[string]reportTime
}

type reportTime struct {
	// written is the time in the report, and at is when it was first observed.
	written, at time.Time
	// renewed is false for the first report observed.
	renewed bool
}

// observe records the time in a node's report, and reports whether it is a renewal.
func (r reportTimes) observe(node string, written, now time.Time) bool {
	seen, known := r.nodes[node]
	if known && seen.written.Equal(written) {
		return false
	}

	r.nodes[node] = reportTime{written: written, at: now, renewed: known}
	return known
}

// fresh reports whether a renewal was observed within reportGrace.
func (r reportTimes) fresh(node string, now time.Time) bool {
	seen := r.nodes[node]
	return seen.renewed && now.Sub(seen.at) <= reportGrace
}

// expired reports whether reportGrace has passed without a renewal.
func (r reportTimes) expired(node string, now time.Time) bool {
	seen, known := r.nodes[node]
	return known && now.Sub(seen.at) >= reportGrace
}

// outdate makes a node's report count like the first one observed.
func (r reportTimes) outdate(node string) {
	if seen, known := r.nodes[node]; known {
		seen.renewed = false
		r.nodes[node] = seen
	}
}

func (r reportTimes) forget(node string) { delete(r.nodes, node) }
