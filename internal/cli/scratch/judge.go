package scratch

import (
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
)

// Exit codes of a command that ends in a verdict. That of a pass is 0.
const (
	ExitError        = 1
	ExitUsage        = 2
	ExitFailed       = 3
	ExitInconclusive = 4
)

// WritesToWork must succeed before a writer counts as working.
const WritesToWork = 10

// Works reports whether a writer has shown that it could write.
func Works(r testpod.Report) bool { return r.Succeeded >= WritesToWork && r.Failed == 0 }

// Writes compares what a writer did with what another node has found. It has numbers of writes, and no times, so no
// verdict depends on a clock.
type Writes struct {
	// Allowed is the last write that began before the volume was taken from the writer.
	Allowed int64
	// Synced is the last one that the storage has acknowledged.
	Synced int64
	// Found is the last one that the other node reads.
	Found int64
}

// HasLate reports whether the writer has reached the volume after it was taken from it.
func (w Writes) HasLate() bool { return w.Found > w.Allowed }

// HasLost reports whether an acknowledged write is missing.
func (w Writes) HasLost() bool { return w.Found < w.Synced }
