package health

import (
	"context"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// reasonNodeDown is the condition reason for the volumes of an unresponsive node.
	reasonNodeDown = "NodeNotResponding"
	// nodeRetryMax is the longest time between two live reads of a node that may be down.
	nodeRetryMax = 5 * time.Second
)

func nodeOrigin(node string) origin { return origin{source: volume.SourceNode, object: node} }

// whyDown names the strongest evidence against a node that is down.
func whyDown(state nodestate.State) string {
	switch {
	case state.Deleted():
		return "its Node object was deleted"
	case state.OffTaint != "": // it is only named here, so it need not prove that the machine is off
		return "it has the taint " + state.OffTaint
	case state.Unknown():
		return "its Ready condition is Unknown"
	}
	return "its Lease is not renewed"
}

// nodeReadings reports volumes as inaccessible from a node that is down, where any process that still
// uses them is unobserved. With an empty why it reports them healthy.
func nodeReadings(why string, keys []volume.Key, now time.Time) []volume.Reading {
	var conditions []volume.Condition
	if why != "" {
		conditions = []volume.Condition{{Kind: volume.Inaccessible, Reason: reasonNodeDown, Message: "the node has stopped responding: " + why}}
	}
	readings := make([]volume.Reading, len(keys))
	for i, key := range keys {
		readings[i] = volume.Reading{Key: key, Source: volume.SourceNode, Conditions: conditions, Started: now}
	}
	return readings
}

// volumesOn lists the driver's volumes that a node may use: those with a VolumeAttachment, whether it is
// attached yet or not, and those of its pods.
func (m *Monitor) volumesOn(node string) (keys []volume.Key) {
	for _, name := range m.attachments.byNode[node] {
		keys = append(keys, m.attachments.byName[name].key)
	}

	for _, pod := range m.listers.podsByNode(node) {
		for name := range kube.ClaimNames(pod) {
			if pv, _ := volumeOfPod(pod, name, &m.listers); handleOf(m.cfg.Drivers, pv) != "" {
				keys = append(keys, volume.Key{Handle: handleOf(m.cfg.Drivers, pv), Node: node})
			}
		}
	}
	return keys
}

// mayBeDown reports whether a change of a node's pods can change what counts as inaccessible from it.
func (m *Monitor) mayBeDown(name string) bool {
	if name == "" {
		return false
	}

	node, _ := m.listers.nodes.Get(name) // nil if deleted
	return nodestate.Reported(node).GivenUp() || slices.Contains(m.leases.Overdue(), name)
}

// syncLostNode counts a Node as down that was deleted while it was not Ready, as a spot instance is. If it
// was Ready, its kubelet unmounts the volumes when Kubernetes deletes the pods.
func (m *Monitor) syncLostNode(name string, now time.Time) {
	if _, err := m.listers.nodes.Get(name); err != nil {
		m.observeDown(name, nil, m.volumesOn(name), now)
	}
}

// observeDown reports volumes as inaccessible from a node, which is nil if it was deleted.
func (m *Monitor) observeDown(name string, node *v1.Node, keys []volume.Key, now time.Time) {
	o := nodeOrigin(name)
	state := nodestate.Reported(node)
	m.tracker.observeObject(o, nodeReadings(whyDown(state), keys, now), now)

	// Otherwise the live reads would be repeated, in vain, until Kubernetes gives the node up.
	if m.leases.CanFail(name, state) {
		m.tracker.checkNow(o, now)
	}
}

func (m *Monitor) syncNode(name string, now time.Time) {
	o := nodeOrigin(name)
	node, err := m.listers.nodes.Get(name)
	if err != nil {
		// Deleting a Node that is down is not a recovery: its observations end when its volumes have left.
		if down := m.tracker.byOrigin[o]; len(down) > 0 {
			m.observeDown(name, nil, slices.DeleteFunc(m.volumesOn(name), func(key volume.Key) bool { return !down.Has(key) }), now)
		}
		if !m.tracker.hasObservations(o) { // else they stay confirmed for a Node of the same name
			m.leases.ClearFailure(name)
		}
		return
	}

	if seemsDown := m.leases.UpdateFailure(node, now); seemsDown {
		m.observeDown(name, node, m.volumesOn(name), now)
		return
	}

	m.leases.ClearFailure(name)
	// The node is back. A healthy reading clears its observations and suspicions, and is then withdrawn
	// because the volumes were not checked.
	keys := slices.Collect(maps.Keys(m.tracker.byOrigin[o]))
	for _, handle := range m.tracker.suspected(name, volume.SourceNode) {
		keys = append(keys, volume.Key{Handle: handle, Node: name})
	}
	m.tracker.observeObject(o, nodeReadings("", keys, now), now)
	m.tracker.observeObject(o, nil, now)
}

// readNode confirms with live reads that the node of a check is down.
func (m *Monitor) readNode(ctx context.Context, c check) ([]volume.Reading, error) {
	state, err := m.leases.Confirm(ctx, c.node)
	if err != nil {
		return nil, err
	}
	return nodeReadings(whyDown(state), c.keys, m.cfg.Clock.Now()), nil
}
