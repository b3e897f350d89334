package health

import (
	"context"
	"errors"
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

// Pod checks that become due within checkGap of each other, on any node, are batched. Batching delays a
// check by at most maxCheckDelay.
const (
	checkGap      = 300 * time.Millisecond
	maxCheckDelay = time.Second
)

// checkBatch is the pod checks of a node that are due. The first became due at since.
type checkBatch struct {
	since  time.Time
	checks []check
}

// until is the latest due time of a check that the batch still waits for.
func (w checkBatch) until(now time.Time) time.Time {
	if last := w.since.Add(maxCheckDelay); last.Before(now.Add(checkGap)) {
		return last
	}
	return now.Add(checkGap)
}

// readTimeout bounds one live read.
const readTimeout = 5 * time.Second

// liveRead reads from the API server, and returns the readings for each check of a batch.
type liveRead func(context.Context) ([][]volume.Reading, error)

// startChecks advances the tracker and starts the checks that are due. A stale status fails its check
// without a read.
func (m *Monitor) startChecks(ctx context.Context) {
	now := m.cfg.Clock.Now()
	for _, c := range m.tracker.advance(now) {
		switch stale := m.stale(c, now); {
		case stale != "":
			m.metrics.checks.WithLabelValues(string(stale) + "-stale").Inc()
			m.tracker.verify(checkResult{check: c, stale: stale}, now)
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

// startPodChecks runs one read at a time for each node. Checks that become due meanwhile, or very soon,
// share the next read: pods of a node often fail together, a list costs little more than a get, and
// failover decides better and sooner when it sees all of them. Nodes that fail together also wait for
// each other, because moving the pods of the first would delay the reads of the second.
func (m *Monitor) startPodChecks(ctx context.Context) {
	now := m.cfg.Clock.Now()
	for node, w := range m.podChecks {
		if m.podReads[node] || m.tracker.podsDueUntil(now, w.until(now)) {
			continue // a result or a timer wakes the loop again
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
		case m.readSlots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		readings := make([][]volume.Reading, len(checks))
		err := runner.Recover(klog.FromContext(ctx), m.metrics.panics, func() error {
			got, err := read(ctx)
			copy(readings, got)
			return err
		})
		<-m.readSlots
		out := make([]checkResult, len(checks))
		for i, c := range checks {
			out[i] = checkResult{check: c, readings: readings[i], err: err}
		}
		select {
		case m.results <- out:
		case <-ctx.Done():
		}
	})
}

// handleCheckResults passes the results of one read to the tracker.
func (m *Monitor) handleCheckResults(ctx context.Context, results []checkResult) {
	if c := results[0].check; c.origin.source == volume.SourcePodStatus {
		delete(m.podReads, c.node)
	}
	for _, r := range results {
		now := m.cfg.Clock.Now()
		switch {
		case errors.Is(r.err, errNotYet):
			m.metrics.checks.WithLabelValues("read").Inc()
			klog.FromContext(ctx).V(2).Info("Waiting for a node", "node", r.check.node, "reason", r.err.Error())
		case r.err != nil:
			m.metrics.checks.WithLabelValues("failed").Inc()
			klog.FromContext(ctx).Error(r.err, "Failed to check a health status, retrying", "node", r.check.node, "source", r.check.origin.source)
		default:
			m.metrics.checks.WithLabelValues("read").Inc()
		}
		r.stale = m.stale(r.check, now) // the Lease may have expired during the read
		m.tracker.verify(r, now)
	}
}

// stale returns the missing renewal if the kubelet or node monitor that wrote a status may have
// stopped. SourceNode is exempt: it does not come from the kubelet.
func (m *Monitor) stale(c check, now time.Time) Waiting {
	switch {
	case c.origin.source != volume.SourceNode && !m.leases.fresh(c.node, now):
		return WaitingForLease
	case c.origin.source == volume.SourceNodeMonitor && (!m.reports.fresh(c.node, now) || m.stallOutdated(c, now)):
		return WaitingForReport
	}
	return ""
}

// reader returns the live read for one check. The read runs outside the event loop, so reader copies
// the state that it needs.
func (m *Monitor) reader(c check) liveRead {
	var one func(context.Context) ([]volume.Reading, error)
	switch c.origin.source {
	case volume.SourceCSINodeStatus:
		attached := m.attachedVolumes(c.node)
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

// readPod reads a pod from the API server. A deleted or recreated pod has no readings.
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
	readings, _ := podReadings(m.cfg.DriverName, pod, &m.listers, m.cfg.Clock.Now())
	return readings, nil
}

// readPodsOf serves several checks with one list of a node's pods. A pod that is not listed has no
// readings.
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
			readings[i], _ = podReadings(m.cfg.DriverName, pod, &m.listers, m.cfg.Clock.Now())
		}
	}
	return readings, nil
}

func (m *Monitor) readCSINode(ctx context.Context, node string, attached []attachedVolume) ([]volume.Reading, error) {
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
