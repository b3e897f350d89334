package health

import (
	"context"
	"errors"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// jitter is the fraction of the interval added at random, so that sidecars do not all query one array
// at once.
const jitter = 0.1

// sweepResult is a sweep on its way to the event loop.
type sweepResult struct {
	sweep volume.Sweep
	asked sets.Set[volume.Handle]
}

// repeat calls do now, at each interval and when sooner signals, never concurrently. It logs an error only if it
// differs from the previous one.
func (m *Monitor) repeat(ctx context.Context, what string, sooner <-chan struct{}, do func(context.Context) error) {
	logger := klog.FromContext(ctx)
	var failing string
	timer := m.cfg.Clock.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-sooner:
		case <-timer.C():
		}

		next := m.cfg.Clock.Now().Add(wait.Jitter(m.cfg.Interval, jitter))
		err := runner.Recover(logger, m.metrics.panics, func() error { return do(ctx) })
		switch {
		case ctx.Err() != nil:
			return
		case err == nil && failing != "":
			logger.Info("No longer failing to " + what)
			failing = ""
		case err != nil && failing != err.Error():
			failing = err.Error()
			if errors.Is(err, volume.ErrNoHealth) {
				logger.Info("Only the reports of the nodes are used", "reason", failing)
			} else {
				logger.Error(err, "Failed to "+what+"; keeping the last known state", "retryIn", m.cfg.Interval)
			}
		}

		timer.Reset(max(0, next.Sub(m.cfg.Clock.Now())))
	}
}

// sweepIfDue spares the storage between two sweeps of Config.QuietInterval, unless a report has to be confirmed.
func (m *Monitor) sweepIfDue(ctx context.Context) error {
	awaitsConfirmation := slices.ContainsFunc(m.Statuses(), func(s Status) bool { return s.Source.Polled() && !s.Confirmed })
	isEarly := !m.sweptAt.IsZero() && m.cfg.Clock.Since(m.sweptAt) < m.cfg.QuietInterval
	if isEarly && !awaitsConfirmation {
		return m.sweepErr // so that a lasting error is not logged as ended
	}

	m.sweptAt = m.cfg.Clock.Now()
	m.sweepErr = m.sweep(ctx)
	return m.sweepErr
}

// sweep queries the driver for its bound volumes, and sends the result to the event loop.
func (m *Monitor) sweep(ctx context.Context) error {
	// Most drivers report no health. Checking whether that has changed needs no list of volumes.
	if m.noHealth {
		if _, err := m.cfg.Sweeper.Sweep(ctx, nil); errors.Is(err, volume.ErrNoHealth) {
			return err
		}
	}

	pvs, _ := m.listers.pvs.List(labels.Everything()) // listers do not fail
	asked := make(sets.Set[volume.Handle], len(pvs))
	for _, pv := range pvs {
		if handle := boundHandle(m.cfg.Drivers, pv); handle != "" {
			asked.Insert(handle)
		}
	}

	handles := sets.List(asked)
	start := m.cfg.Clock.Now()
	sweep, err := m.cfg.Sweeper.Sweep(ctx, handles)
	m.noHealth = errors.Is(err, volume.ErrNoHealth)
	if m.noHealth {
		return err
	}

	m.recordSweep(sweep, err, start)
	if ctx.Err() == nil {
		m.reportSweep(sweep, err)
	}
	if err != nil {
		return err
	}

	err = m.queryVanished(ctx, &sweep, asked)
	select {
	case m.swept <- sweepResult{sweep: sweep, asked: asked}:
	case <-ctx.Done():
	}
	return err
}

// failedSweepsReported is the number of consecutive failed or incomplete sweeps that gets an event.
const failedSweepsReported = 3

// reportSweep records an event while sweeps keep failing, and repeats it before it expires.
func (m *Monitor) reportSweep(sweep volume.Sweep, err error) {
	partial := !sweep.Complete && len(sweep.Readings) > 0 // a Sweeper that has nothing to return says why
	if err == nil && !partial {
		m.failedSweeps = 0
		m.sweepReported.Forget(m.cfg.Drivers.Name())
		return
	}

	m.failedSweeps++
	if m.failedSweeps < failedSweepsReported || m.cfg.Recorder == nil {
		return
	}
	if !m.sweepReported.Due(m.cfg.Drivers.Name(), err != nil, m.cfg.Clock.Now()) {
		return
	}

	why := "the driver answered for only some volumes, and ha-sidecar's log has the error"
	if err != nil {
		why = text.Prefix(err.Error(), maxMessageBytes/2)
	}
	m.cfg.Recorder.Eventf(&v1.ObjectReference{APIVersion: "storage.k8s.io/v1", Kind: "CSIDriver", Name: m.cfg.Drivers.Name()}, v1.EventTypeWarning, EventSweepFailed,
		"Asking the driver for the health of its volumes failed %d times in a row: %s. Volumes without an answer keep their last known state. Check the driver's log.", m.failedSweeps, why)
}

// queryVanished queries the unhealthy volumes that the driver no longer lists: they may have recovered,
// or be gone. It removes those without a result from asked, so that their absence does not count as a
// recovery.
func (m *Monitor) queryVanished(ctx context.Context, sweep *volume.Sweep, asked sets.Set[volume.Handle]) error {
	asker, ok := m.cfg.Sweeper.(VolumeAsker)
	listsAllAbnormal := sweep.Complete && sweep.AbnormalOnly
	if !ok || !listsAllAbnormal {
		return nil
	}

	answered := map[volume.Handle]bool{}
	for _, r := range sweep.Readings {
		answered[r.Key.Handle] = true
	}
	var vanished []volume.Handle
	for _, s := range m.Statuses() {
		omitted := asked.Has(s.Key.Handle) && !answered[s.Key.Handle]
		if omitted && s.Key.Everywhere() {
			vanished = append(vanished, s.Key.Handle)
		}
	}

	if len(vanished) == 0 {
		return nil
	}
	more, err := asker.VolumeHealth(ctx, vanished)
	if errors.Is(err, volume.ErrNoHealth) {
		return nil
	}

	sweep.Readings = append(sweep.Readings, more.Readings...)
	for _, r := range more.Readings {
		answered[r.Key.Handle] = true
	}

	// A volume that the driver has lost altogether would otherwise count as recovered.
	for _, handle := range vanished {
		if !answered[handle] {
			delete(asked, handle)
		}
	}
	return err
}

// handleSweep passes a sweep to the tracker.
func (m *Monitor) handleSweep(result sweepResult) {
	sweep := result.sweep
	if m.cfg.LegacyAbnormal == LegacyFailover {
		sweep.Readings = expandLegacy(mergeReadings(sweep.Readings), m.attachments.nodesByHandle())
	}
	m.tracker.observeSweep(sweep, result.asked, m.cfg.Clock.Now())

	m.hasSwept = true
	m.unreported = 0
	if !sweep.Complete || !sweep.AbnormalOnly {
		answered := sets.Set[volume.Handle]{}
		for _, r := range sweep.Readings {
			if result.asked.Has(r.Key.Handle) {
				answered.Insert(r.Key.Handle)
			}
		}
		m.unreported = len(result.asked) - len(answered)
	}

	if s := m.current.Load(); s != nil {
		m.updateGauges(s)
	}
}

// expandLegacy copies each legacy reading to the nodes that the volume is attached to. Abnormal becomes
// inaccessible, and healthy stays healthy.
func expandLegacy(readings []volume.Reading, nodes index[volume.Handle]) []volume.Reading {
	expanded := slices.Clone(readings)
	for _, r := range readings {
		specific := !r.Healthy() && !hasKind(r.Conditions, volume.Abnormal)
		if !r.Key.Everywhere() || specific {
			continue
		}

		var conditions []volume.Condition
		for _, c := range r.Conditions {
			if c.Kind == volume.Abnormal {
				c.Kind = volume.Inaccessible
				conditions = append(conditions, c)
			}
		}

		for _, node := range nodes[r.Key.Handle] {
			fromNode := r
			fromNode.Key.Node = node
			fromNode.Conditions = conditions
			expanded = append(expanded, fromNode)
		}
	}
	return expanded
}

func hasKind(conditions []volume.Condition, kind volume.ConditionKind) bool {
	return slices.ContainsFunc(conditions, func(c volume.Condition) bool { return c.Kind == kind })
}
