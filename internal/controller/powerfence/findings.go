package powerfence

import (
	"maps"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
)

// finding is the result of checking the devices of a node.
type finding struct {
	state deviceState
	// boot is the BootOf the node at the time of the check.
	boot string
	// readOn are the devices that read the machine as on.
	readOn []power.Device
	// failures counts the checks in a row in which a device has not answered, or was ruled out by its agent's report.
	failures int
	// at is when the last check ended.
	at time.Time
}

// isVetoed reports whether the devices have answered, and a report rules one out.
func (f finding) isVetoed() bool { return f.state == deviceRefused && len(f.readOn) > 0 }

// findings has the last finding of each node.
type findings struct {
	mu     sync.Mutex
	byNode map[string]finding
}

func (f *findings) get(node string) finding {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.byNode[node]
}

// set stores a finding. If the node is down now, it keeps the devices that read this boot as on while it ran.
func (f *findings) set(node string, found finding) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if last := f.byNode[node]; found.state == deviceUnchecked && found.boot == last.boot {
		found.readOn = last.readOn
	}
	if found.state == deviceUnreachable || found.isVetoed() {
		found.failures = f.byNode[node].failures + 1
	}

	f.byNode[node] = found
}

// retain forgets all other nodes.
func (f *findings) retain(nodes sets.Set[string]) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.byNode, func(node string, _ finding) bool { return !nodes.Has(node) })
}

// noteVeto marks a node as refused if an agent's report has ruled out one of its devices between two checks.
func (f *findings) noteVeto(node string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if found := f.byNode[node]; found.state == deviceOK || found.state == deviceReadOnly {
		found.state = deviceRefused
		f.byNode[node] = found
	}
}

// nodesIn returns the sorted names of the nodes in one of the states.
func (f *findings) nodesIn(states ...deviceState) (nodes []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for node, found := range f.byNode {
		if slices.Contains(states, found.state) {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// readOn reports whether all devices of a method, with their present parameters, have read the node's boot as on.
func (f *findings) readOn(node *v1.Node, m power.Method) bool {
	found := f.get(node.Name)
	hasNotReadOn := func(d power.Device) bool { return !slices.ContainsFunc(found.readOn, d.Equal) }
	return found.boot == powerproof.BootOf(node) && !slices.ContainsFunc(m, hasNotReadOn)
}
