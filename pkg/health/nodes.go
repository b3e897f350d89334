package health

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// reasonNodeDown is the reason of what is believed of all volumes on a node that has
	// stopped responding.
	reasonNodeDown = "NodeNotResponding"
	// renewedWithin is how soon a kubelet renews its Lease once the API server is available: a
	// request may hang for 10 seconds, and it waits up to 7 before the next.
	renewedWithin = 20 * time.Second
	// nodeRetryMax is the longest time between two live reads of a node that may be down.
	nodeRetryMax = 5 * time.Second
)

// stoppedResponding reports whether kube-controller-manager has given a node up. A kubelet
// that itself reports that its node is not Ready still stops pods when it is asked to.
func stoppedResponding(node *v1.Node) bool {
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == v1.NodeReady {
			return c.Status == v1.ConditionUnknown
		}
	}
	return false
}

// whyDown names the strongest evidence against a node that is down; nil is a deleted Node.
func whyDown(node *v1.Node) string {
	switch {
	case node == nil:
		return "its Node object was deleted"
	case kube.PoweredOff(node) != "":
		return "it has the taint " + kube.PoweredOff(node)
	case stoppedResponding(node):
		return "its Ready condition is Unknown"
	}
	return "its Lease is not renewed"
}

// nodeReadings are what it means for volumes attached to a node that it is down: a process
// that uses them there does so unobserved. why is empty for a node that is not down.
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

func (m *Monitor) takeNode(name string, now time.Time) {
	o := origin{source: volume.SourceNode, object: name}
	node, err := m.look.nodes.Get(name)
	if err != nil {
		// A Node that is deleted while it is down has not come back: what is believed of it
		// ends with its VolumeAttachments. Of any other Kubernetes deletes the pods and
		// detaches the volumes.
		m.failed.Delete(name)
		m.tracker.tell(o, nodeReadings(whyDown(nil), slices.Collect(maps.Keys(m.tracker.byOrigin[o])), now), now)
		m.tracker.checkNow(o, now)
		return
	}
	var keys []volume.Key
	_, failed := m.failed.Load(name)
	// Of a node that was given up, the Ready condition alone shows that it is back.
	if stoppedResponding(node) || m.leases.silent(name, now) && (m.cfg.FailedByLease || !failed) {
		for _, at := range m.attachments.on(name) {
			keys = append(keys, at.key)
		}
		m.tracker.tell(o, nodeReadings(whyDown(node), keys, now), now)
		if m.cfg.FailedByLease || stoppedResponding(node) { // else it cannot be confirmed yet
			m.tracker.checkNow(o, now)
		}
		return
	}
	m.failed.Delete(name)
	// The node is back: that ends what was believed for its sake, and nothing more is known.
	for key := range m.tracker.byOrigin[o] {
		keys = append(keys, key)
	}
	for _, handle := range m.tracker.suspected(name, volume.SourceNode) {
		keys = append(keys, volume.Key{Handle: handle, Node: name})
	}
	m.tracker.tell(o, nodeReadings("", keys, now), now)
	m.tracker.tell(o, nil, now)
}

// checkLeases finds the nodes with volumes that have stopped renewing their Leases. Until
// kube-controller-manager gives them up, this is not confirmed: but nodes that fail together
// are not given up together.
func (m *Monitor) checkLeases(now time.Time) {
	for node := range m.attachments.byNode {
		if m.leases.silent(node, now) && !m.tracker.heard(origin{source: volume.SourceNode, object: node}) {
			m.takeNode(node, now)
		}
	}
}

// NodeFailed reports whether a node has failed by its Lease, which is read from the API
// server. Its Ready condition may not show it yet.
func (m *Monitor) NodeFailed(ctx context.Context, node string) (bool, error) {
	renewTime, failed := m.failed.Load(node)
	if !failed {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	now, err := m.readRenewTime(ctx, node)
	return err == nil && now.Equal(renewTime.(time.Time)), err //nolint:forcetypeassert // there are no others
}

// readRenewTime reads when a node has renewed its Lease; zero if there is none.
func (m *Monitor) readRenewTime(ctx context.Context, node string) (time.Time, error) {
	lease, err := m.cfg.Client.CoordinationV1().Leases(v1.NamespaceNodeLease).Get(ctx, node, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return time.Time{}, nil
	case err != nil:
		return time.Time{}, fmt.Errorf("reading the Lease of node %s: %w", node, err)
	case lease.Spec.RenewTime == nil:
		return time.Time{}, nil
	}
	return lease.Spec.RenewTime.Time, nil
}

// readNode reads the Node from the API server, and its Lease: kube-controller-manager may
// have missed renewals. last is what the loop knows of the Lease.
func (m *Monitor) readNode(ctx context.Context, c check, last leaseSeen) ([]volume.Reading, error) {
	grace := m.cfg.LeaseGrace
	if m.cfg.FailedByLease {
		grace = max(grace, last.grace)
	}
	if m.cfg.Clock.Since(last.at) < grace {
		return nil, fmt.Errorf("the Lease of node %s has not been watched for %v yet", c.node, grace)
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	node, err := m.cfg.Client.CoreV1().Nodes().Get(ctx, c.node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		node = nil
	} else if err != nil {
		return nil, fmt.Errorf("reading node %s: %w", c.node, err)
	}
	down := node == nil || stoppedResponding(node)
	renewTime, err := m.readRenewTime(ctx, c.node)
	if err != nil {
		return nil, err
	}
	if !renewTime.IsZero() && !renewTime.Equal(last.renewTime) {
		return nil, errors.New("node " + c.node + " is reported as not responding, but renews its Lease")
	}
	within := renewedWithin
	if down {
		within = min(within, m.cfg.LeaseGrace)
	}
	switch {
	case m.server.availableFor(m.cfg.Clock.Now()) < within:
		// After an outage of the API server all Leases are old, and kube-controller-manager
		// may give up nodes that are well.
		return nil, fmt.Errorf("node %s does not renew its Lease, and has %v for it while the API server is available", c.node, within)
	case !down && !m.cfg.FailedByLease:
		return nil, fmt.Errorf("node %s does not renew its Lease, and kube-controller-manager has not given it up yet", c.node)
	}
	m.failed.Store(c.node, renewTime)
	return nodeReadings(whyDown(node), c.keys, m.cfg.Clock.Now()), nil
}

// leases tells which nodes are seen to be alive. Only a change of renewTime
// that this process observed counts, timed by its own clock: neither the remote
// clock nor what was found at first sight proves anything.
type leases struct {
	grace time.Duration
	nodes map[string]leaseSeen
}

type leaseSeen struct {
	renewTime time.Time
	// at is when the renewTime was first observed.
	at time.Time
	// renewed: another was observed before it.
	renewed bool
	// grace is a little more than half of what the Lease lasts: a kubelet renews it after
	// a quarter, and its request may hang for as long.
	grace time.Duration
}

func newLeases(grace time.Duration) *leases {
	return &leases{grace: grace, nodes: map[string]leaseSeen{}}
}

// observe takes a node's renewTime, and reports whether it is a renewal.
func (l *leases) observe(node string, renewTime, now time.Time) bool {
	seen, known := l.nodes[node]
	if known && seen.renewTime.Equal(renewTime) {
		return false
	}
	l.nodes[node] = leaseSeen{renewTime: renewTime, at: now, renewed: known}
	return known
}

// silent reports whether a node has not renewed its Lease for longer than the grace.
func (l *leases) silent(node string, now time.Time) bool {
	seen, known := l.nodes[node]
	return known && now.Sub(seen.at) >= max(l.grace, seen.grace)
}

func (l *leases) forget(node string) { delete(l.nodes, node) }

// fresh reports whether a renewal was observed within the grace.
func (l *leases) fresh(node string, now time.Time) bool {
	seen := l.nodes[node]
	return seen.renewed && now.Sub(seen.at) <= l.grace
}

// serverEvery is how often it is checked that the API server is available.
const serverEvery = 5 * time.Second

// availability is for how long the API server has answered without a break. Only then
// has a node had the chance to renew its Lease.
type availability struct {
	mu sync.Mutex
	// since is when it first answered, zero while it does not; last is the latest answer.
	since, last time.Time
}

// note takes a request that began at a time, and whether it was answered.
func (a *availability) note(began time.Time, answered bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case !answered:
		a.since = time.Time{}
	case a.since.IsZero() || began.Sub(a.last) > 2*serverEvery: // this process may have been stopped
		a.since = began
	}
	a.last = began
}

func (a *availability) availableFor(now time.Time) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.since.IsZero() || now.Sub(a.last) > 2*serverEvery {
		return 0
	}
	return now.Sub(a.since)
}

// watchServer asks the API server for a Lease at intervals. That there is none of that name
// is an answer too, and comes from etcd like any other.
func (m *Monitor) watchServer(ctx context.Context) {
	ticker := m.cfg.Clock.NewTicker(serverEvery)
	defer ticker.Stop()
	for {
		began := m.cfg.Clock.Now()
		bounded, cancel := context.WithTimeout(ctx, serverEvery)
		_, err := m.readRenewTime(bounded, m.cfg.DriverName)
		cancel()
		m.server.note(began, err == nil)
		if err != nil && ctx.Err() == nil {
			klog.FromContext(ctx).V(1).Info("No node counts as failed for now, since the API server is not available", "reason", err.Error())
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C():
		}
	}
}
