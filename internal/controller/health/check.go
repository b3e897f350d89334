package health

import (
	"context"
	"errors"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// readTimeout bounds one live read.
const readTimeout = 5 * time.Second

// liveRead reads the object of a check from the API server.
type liveRead func(context.Context) ([]volume.Reading, error)

// startChecks advances the tracker and starts the checks that are due. A stale status fails its check
// without a read.
func (m *Monitor) startChecks(ctx context.Context) {
	now := m.cfg.Clock.Now()
	for _, c := range m.tracker.advance(now) {
		// Its writer may have stopped, and the failure may have ended since. Confirming it could evict a pod that works.
		if missing := m.missingRenewal(c, now); missing != "" {
			klog.FromContext(ctx).V(4).Info("Not confirming a report yet, because its writer has not been seen to renew", "node", c.node, "source", c.origin.source, "waitingFor", missing)
			m.metrics.checks.WithLabelValues(string(missing) + "-stale").Inc()
			m.tracker.verify(checkResult{check: c, stale: missing}, now)
			continue
		}

		read := m.liveReadOf(c)
		m.inFlight.Go(func() { m.runCheck(ctx, c, read) })
	}
}

// runCheck reads once a slot is free, and sends the result to the event loop.
func (m *Monitor) runCheck(ctx context.Context, c check, read liveRead) {
	select {
	case m.readSlots <- struct{}{}:
	case <-ctx.Done():
		return
	}

	r := checkResult{check: c}
	r.err = runner.Recover(klog.FromContext(ctx), m.metrics.panics, func() (err error) {
		r.readings, err = read(ctx)
		return err
	})
	<-m.readSlots

	select {
	case m.results <- r:
	case <-ctx.Done():
	}
}

// handleCheckResult passes the result of a read to the tracker.
func (m *Monitor) handleCheckResult(ctx context.Context, r checkResult) {
	switch {
	case errors.Is(r.err, nodestate.ErrNotYet):
		m.metrics.checks.WithLabelValues("read").Inc()
		klog.FromContext(ctx).V(2).Info("Waiting for a node", "node", r.check.node, "reason", r.err.Error())
	case r.err != nil:
		m.metrics.checks.WithLabelValues("failed").Inc()
		klog.FromContext(ctx).Error(r.err, "Failed to check a health status, retrying", "node", r.check.node, "source", r.check.origin.source)
	default:
		m.metrics.checks.WithLabelValues("read").Inc()
	}

	now := m.cfg.Clock.Now()
	r.stale = m.missingRenewal(r.check, now) // the Lease may have expired during the read
	m.tracker.verify(r, now)
}

// missingRenewal returns what is not renewed if the kubelet or node monitor that wrote a status may have
// stopped. SourceNode is exempt: it does not come from the kubelet.
func (m *Monitor) missingRenewal(c check, now time.Time) Waiting {
	switch {
	case c.origin.source == volume.SourceStuck && m.isDeleted(c.node):
		// A deleted Node has no Lease that could be renewed.
		return ""
	case c.origin.source != volume.SourceNode && !m.leases.Fresh(c.node, now):
		// A dead kubelet leaves its last status behind.
		return WaitingForLease
	case c.origin.source != volume.SourceNodeMonitor:
		return ""
	case !m.reports.fresh(c.node, now), m.stallOutdated(c, now):
		// The kubelet can renew its Lease while the node monitor is dead.
		return WaitingForReport
	}
	return ""
}

// liveReadOf returns the read for a check. The read runs outside the event loop, so it gets a copy of the
// state that it needs.
func (m *Monitor) liveReadOf(c check) liveRead {
	switch c.origin.source {
	case volume.SourceCSINodeStatus:
		attached := m.attachedVolumes(c.node)
		return func(ctx context.Context) ([]volume.Reading, error) { return m.readCSINode(ctx, c.node, attached) }
	case volume.SourceNodeMonitor:
		return func(ctx context.Context) ([]volume.Reading, error) { return m.readReport(ctx, c.node) }
	case volume.SourceNode:
		return func(ctx context.Context) ([]volume.Reading, error) { return m.readNode(ctx, c) }
	case volume.SourceStuck:
		return func(ctx context.Context) ([]volume.Reading, error) { return m.readStuck(ctx, c) }
	case volume.SourceMount:
		w := m.mountWaits[c.origin]
		return func(ctx context.Context) ([]volume.Reading, error) { return m.readMount(ctx, w) }
	default:
		uid := types.UID(c.origin.object)
		name := m.podNames[uid]
		return func(ctx context.Context) ([]volume.Reading, error) { return m.readPod(ctx, name, uid) }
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
		// The pod was recreated, and its namesake's status says nothing about the old mount.
		return nil, nil
	}

	readings, _ := podReadings(m.cfg.Drivers, pod, &m.listers, m.cfg.Clock.Now())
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

	return csiNodeReadings(m.cfg.Drivers, csiNode, attached, m.cfg.Clock.Now()), nil
}
