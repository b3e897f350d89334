//go:build integration && real

package fencetest

import (
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// This file lets test/suites/cephkernel judge a writer that runs without a cluster. No released program contains it.

// Report is what the writer prints for each line of its input.
type Report = testpod.Report

// A pass needs this many writes before and behind the fence.
const (
	WritesBefore = scratch.WritesToWork
	WritesAfter  = writesAfter
)

// Judge returns the outcome of a test in which no write hangs, and its reason. The arguments are the fields of evidence.
func Judge(before, atAck, last Report, arrived int64) (classfence.Outcome, string) {
	return judge(evidence{before: before, atAck: &atAck, last: last, arrived: &arrived})
}
