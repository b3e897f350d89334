package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
)

const (
	// roundTrip is the time to the API server and back, in a phase with a delay.
	roundTrip = 300 * time.Millisecond
	// watchFor is how long the replicas run on once they are ready. A new leader begins its work after 15 s, and
	// would lose its Lease 10 s later if that work kept it from renewing.
	watchFor = 30 * time.Second
	// warmUp is how long ready replicas run before their rest is measured, or the stalls begin.
	warmUp = 30 * time.Second
)

// phase is one start of all replicas, and the conditions under which they run.
type phase struct {
	name string
	// large selects the cluster of hollow nodes. The other one has three virtual nodes.
	large bool
	// delay gives each replica's link a round trip, and quota gives each replica a CPU limit.
	delay, quota bool
	// during is called when all replicas are ready. The phase ends when it returns.
	during func(*trial, context.Context) error
}

// stallsPhase comes last in the small cluster, because it leaves a node powered off.
const stallsPhase = "stalls"

var allPhases = []phase{
	{name: "rest", during: (*trial).rest},
	{name: "delay", delay: true, during: (*trial).watch},
	{name: "quota", quota: true, during: (*trial).watch},
	{name: stallsPhase, during: (*trial).stallAndPowerOff},
	{name: "large-rest", large: true, during: (*trial).rest},
	{name: "large-delay-quota", large: true, delay: true, quota: true, during: (*trial).watch},
}

// phaseNames returns the value of --phases that selects all phases.
func phaseNames() string {
	var names []string
	for _, p := range allPhases {
		names = append(names, p.name)
	}
	return strings.Join(names, ",")
}

// choosePhases returns the phases that a value of --phases names, in the order of allPhases.
func choosePhases(list string) ([]phase, error) {
	names := strings.Split(list, ",")
	for _, name := range names {
		if !slices.ContainsFunc(allPhases, func(p phase) bool { return p.name == name }) {
			return nil, fmt.Errorf("--phases holds %q: choose from %s", name, phaseNames())
		}
	}

	return slices.DeleteFunc(slices.Clone(allPhases), func(p phase) bool { return !slices.Contains(names, p.name) }), nil
}

// watch lets the replicas run through the time in which a new leader is busiest.
func (t *trial) watch(ctx context.Context) error {
	return t.measureCPU(ctx, func() error { return world.Pause(ctx, watchFor) })
}

// rest measures the replicas once they have done what they do only after a start.
func (t *trial) rest(ctx context.Context) error {
	if err := world.Pause(ctx, warmUp); err != nil {
		return err
	}
	return t.measureCPU(ctx, func() error { return world.Pause(ctx, t.bed.options.rest) })
}
