package health

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A check waits for those of other pods, on any node, that become due within
// checkGap of one another, checkTogether at most.
const (
	checkGap      = 300 * time.Millisecond
	checkTogether = time.Second
)

// waitingChecks are due, the first of them since a time.
type waitingChecks struct {
	since  time.Time
	checks []check
}

// until is up to which time what becomes due is waited for.
func (w waitingChecks) until(now time.Time) time.Time {
	if last := w.since.Add(checkTogether); last.Before(now.Add(checkGap)) {
		return last
	}
	return now.Add(checkGap)
}

// readTimeout bounds one live read.
const readTimeout = 5 * time.Second

// liveRead reads from the API server, and returns the readings for each check of a batch.
type liveRead func(context.Context) ([][]volume.Reading, error)

// startChecks lets the tracker do what is due, and makes the live reads it asks
// for beside the loop. Where the Lease is stale there is nothing to read.
func (m *Monitor) startChecks(ctx context.Context) {
	now := m.cfg.Clock.Now()
	for _, c := range m.tracker.tick(now) {
		switch stale := m.stale(c, now); {
		case stale != "":
			m.metrics.checks.WithLabelValues(string(stale) + "-stale").Inc()
			m.tracker.verify(answer{check: c, stale: stale}, now)
		case c.origin.source != volume.SourcePodStatus:
			m.startRead(ctx, []check{c}, m.reader(c))
		default:
			w := m.podChecks[c.node]
			if len(w.checks) == 0 {
				w.since = now
			}
			w.checks = append(w.checks, c)
			m.podChecks[c.node] = w
		}
	}
	m.startPodChecks(ctx)
}

// startPodChecks makes one read at a time for each node. What becomes due
// meanwhile, or very soon, shares the next: the pods of a node often fail
// together, a list costs the API server little more than one of them, and what is
// decided about all of them at once is decided better and moved sooner. Nodes that
// fail together wait for each other too: what the cluster does about the pods of
// the first would hold up the second.
func (m *Monitor) startPodChecks(ctx context.Context) {
	now := m.cfg.Clock.Now()
	for node, w := range m.podChecks {
		if m.podReads[node] || m.tracker.podsDueUntil(now, w.until(now)) {
			continue // the loop comes back for these, whatever becomes of them
		}
		checks := w.checks
		delete(m.podChecks, node)
		m.podReads[node] = true
		do := m.reader(checks[0])
		if len(checks) > 1 {
			do = func(ctx context.Context) ([][]volume.Reading, error) { return m.readPodsOf(ctx, node, checks) }
		}
		m.startRead(ctx, checks, do)
	}
}

// startRead runs a read in its own goroutine once a slot is free, and sends the results to the event loop.
func (m *Monitor) startRead(ctx context.Context, checks []check, read liveRead) {
	m.inFlight.Go(func() {
		select {
		case m.reading <- struct{}{}:
		case <-ctx.Done():
			return
		}
		readings := make([][]volume.Reading, len(checks))
		err := runner.Recover(klog.FromContext(ctx), m.metrics.panics, func() error {
			got, err := read(ctx)
			copy(readings, got)
			return err
		})
		<-m.reading
		out := make([]answer, len(checks))
		for i, c := range checks {
			out[i] = answer{check: c, readings: readings[i], err: err}
		}
		select {
		case m.answers <- out:
		case <-ctx.Done():
		}
	})
}

// takeAnswers passes the results of one read to the tracker.
func (m *Monitor) takeAnswers(ctx context.Context, answers []answer) {
	if c := answers[0].check; c.origin.source == volume.SourcePodStatus {
		delete(m.podReads, c.node)
	}
	for _, r := range answers {
		now := m.cfg.Clock.Now()
		if r.err != nil {
			m.metrics.checks.WithLabelValues("failed").Inc()
			klog.FromContext(ctx).Error(r.err, "Failed to check a health status, retrying", "node", r.check.node, "source", r.check.origin.source)
		} else {
			m.metrics.checks.WithLabelValues("read").Inc()
		}
		r.stale = m.stale(r.check, now) // the Lease may have expired during the read
		m.tracker.verify(r, now)
	}
}

// stale is what a status lacks that may be old: its kubelet, or its node monitor, may have
// stopped. That its node is down is not written by the kubelet.
func (m *Monitor) stale(c check, now time.Time) Waiting {
	switch {
	case c.origin.source != volume.SourceNode && !m.leases.fresh(c.node, now):
		return WaitingForLease
	case c.origin.source == volume.SourceNodeMonitor && !m.reports.fresh(c.node, now):
		return WaitingForReport
	}
	return ""
}

// reader makes the live read of one check. What it needs of the loop's state is
// copied here, in the loop.
func (m *Monitor) reader(c check) liveRead {
	var one func(context.Context) ([]volume.Reading, error)
	switch c.origin.source {
	case volume.SourceCSINodeStatus:
		attached := m.onNode(c.node)
		one = func(ctx context.Context) ([]volume.Reading, error) { return m.readCSINode(ctx, c.node, attached) }
	case volume.SourceNodeMonitor:
		one = func(ctx context.Context) ([]volume.Reading, error) { return m.readReport(ctx, c.node) }
	case volume.SourceNode:
		last := m.leases.nodes[c.node]
		one = func(ctx context.Context) ([]volume.Reading, error) { return m.readNode(ctx, c, last) }
	case volume.SourceMount:
		w := m.mountWaits[c.origin]
		one = func(ctx context.Context) ([]volume.Reading, error) { return m.readMount(ctx, w) }
	default:
		uid := types.UID(c.origin.object)
		name := m.podNames[uid]
		one = func(ctx context.Context) ([]volume.Reading, error) { return m.readPod(ctx, name, uid) }
	}
	return func(ctx context.Context) ([][]volume.Reading, error) {
		readings, err := one(ctx)
		return [][]volume.Reading{readings}, err
	}
}

// readPod reads the pod from the API server. A pod that is gone, or another one
// of the same name, says nothing.
func (m *Monitor) readPod(ctx context.Context, name types.NamespacedName, uid types.UID) ([]volume.Reading, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	pod, err := m.cfg.Client.CoreV1().Pods(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("reading pod %s: %w", name, err)
	case pod.UID != uid:
		return nil, nil
	}
	readings, _ := podReadings(m.cfg.DriverName, pod, &m.look, m.cfg.Clock.Now())
	return readings, nil
}

// readPodsOf reads all pods of a node for the checks, which are of pods there. One
// that is not in the list is gone and says nothing.
func (m *Monitor) readPodsOf(ctx context.Context, node string, checks []check) ([][]volume.Reading, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	list, err := m.cfg.Client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{
		FieldSelector: fields.OneTermEqualSelector("spec.nodeName", node).String(),
	})
	if err != nil {
		return nil, fmt.Errorf("listing the pods of node %s: %w", node, err)
	}
	byUID := make(map[string]*v1.Pod, len(list.Items))
	for i := range list.Items {
		byUID[string(list.Items[i].UID)] = &list.Items[i]
	}
	readings := make([][]volume.Reading, len(checks))
	for i, c := range checks {
		if pod := byUID[c.origin.object]; pod != nil {
			readings[i], _ = podReadings(m.cfg.DriverName, pod, &m.look, m.cfg.Clock.Now())
		}
	}
	return readings, nil
}

func (m *Monitor) readCSINode(ctx context.Context, node string, attached []onNode) ([]volume.Reading, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	csiNode, err := m.cfg.Client.StorageV1().CSINodes().Get(ctx, node, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("reading CSINode %s: %w", node, err)
	}
	return csiNodeReadings(m.cfg.DriverName, csiNode, attached, m.cfg.Clock.Now()), nil
}
