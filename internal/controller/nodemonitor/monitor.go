package nodemonitor

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/sys/mountinfo"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// tick is how often results are handled and due checks are started.
const tick = time.Second

// Monitor checks the driver's volumes on one node.
type Monitor struct {
	cfg     Config
	metrics *monitorMetrics
	host    hostInterface
	states  *states
	results chan result
	reports *reporter
	// found is when the volumes were last found, in Unix nanoseconds.
	found atomic.Int64
}

// hostInterface lets tests replace host.
type hostInterface interface {
	volumes() (map[volume.Handle][]target, error)
	check(ctx context.Context, handle volume.Handle, targets []target, responded func()) *volume.Condition
	staged(handle volume.Handle) bool
	leftover(handle volume.Handle, pv string) (string, error)
	addUnsentData(leftovers map[volume.Handle]string) error
	checkKubeletDir() error
	network() (*volume.NodeNetwork, error)
}

type result struct {
	handle volume.Handle
	// checked is the volume's state when the check started. A remount replaces it.
	checked   *volumeState
	condition *volume.Condition
	// unknown is true if the result cannot be trusted.
	unknown bool
}

// New makes a Monitor.
func New(cfg Config) (*Monitor, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	if runtime.GOOS != "linux" {
		return nil, fmt.Errorf("nodemonitor: runs only on Linux, not on %s", runtime.GOOS)
	}
	// The mount table has no symbolic links.
	kubeletDir, err := filepath.EvalSymlinks(cfg.KubeletDir)
	if err != nil {
		return nil, fmt.Errorf("nodemonitor: the kubelet's directory must be mounted at the same path as on the host: %w", err)
	}
	return newMonitor(cfg, &host{
		drivers: cfg.Drivers, kubeletDir: kubeletDir, podUID: cfg.PodUID, node: cfg.NodeName, writeProbe: cfg.WriteProbe, asker: cfg.Driver,
		sys: "/sys", proc: "/proc", dev: "/dev", mapTable: readMapTable,
		mounts: func() ([]*mountinfo.Info, error) { return mountinfo.GetMounts(nil) },
	})
}

func newMonitor(cfg Config, host hostInterface) (*Monitor, error) {
	metrics, err := newMetrics(cfg.Registry)
	if err != nil {
		return nil, fmt.Errorf("nodemonitor: %w", err)
	}
	m := &Monitor{
		cfg: cfg, metrics: metrics, host: host,
		states:  newStates(cfg.Drivers, cfg.Interval, cfg.Timeout),
		results: make(chan result),
		reports: newReporter(cfg, metrics, host),
	}
	m.found.Store(cfg.Clock.Now().UnixNano())
	return m, nil
}

// Run checks the volumes until ctx ends. It does not wait for hung checks.
func (m *Monitor) Run(ctx context.Context) error {
	if err := m.host.checkKubeletDir(); err != nil {
		klog.FromContext(ctx).Error(err, "Cannot see the volumes of this node")
	}
	if !m.resume(ctx) {
		return nil
	}
	if err := m.findNetwork(); err != nil {
		klog.FromContext(ctx).Info("Cannot report the node's addresses, which only a network fence needs", "reason", err.Error())
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { m.reports.run(ctx) })

	ticker := m.cfg.Clock.NewTicker(tick)
	defer ticker.Stop()
	var findAt time.Time
	var results []result
	logged := map[volume.Handle]*volume.Condition{}
	for {
		now := m.cfg.Clock.Now()
		m.finish(ctx, results, now)
		if !findAt.After(now) {
			findAt = now.Add(m.cfg.Interval)
			m.find(ctx, now)
			_ = m.findNetwork() // the first error was logged, and status names a node without addresses
		}

		m.states.unstage(m.host.staged, now)
		if m.states.anyLeaving(m.host.staged) {
			m.reports.extendHoldPoll(now)
		}

		m.states.expire(now)
		results = m.startChecks(ctx, m.states.start(now))

		m.logChanges(klog.FromContext(ctx), logged, now)
		volumes := m.states.report(now)
		m.metrics.failing.Set(float64(countFailing(volumes)))
		m.reports.set(volumes)
		m.reports.addDisks(m.states.disks())

		// Collect the results of the checks until the next tick.
		for waiting := true; waiting; {
			select {
			case <-ctx.Done():
				return nil
			case r := <-m.results:
				results = append(results, r)
			case <-ticker.C():
				waiting = false
			}
		}
	}
}

// resume loads the previous process's report before the first write replaces it. It returns false if
// ctx ends first.
func (m *Monitor) resume(ctx context.Context) bool {
	for {
		m.found.Store(m.cfg.Clock.Now().UnixNano()) // a restart would not help
		report, err := m.reports.last(ctx)
		if err == nil {
			m.states.inherit(report)
			m.reports.addDisks(report.Disks)
			return true
		}
		if apierrors.IsNotFound(err) {
			klog.FromContext(ctx).Info("Waiting for the kubelet to create the CSINode", "node", m.cfg.NodeName)
		} else {
			m.metrics.errors.Inc()
			klog.FromContext(ctx).Error(err, "Failed to read the last report of this node, retrying", "after", m.cfg.Interval)
		}
		if !runner.Sleep(ctx, m.cfg.Clock, m.cfg.Interval) {
			return false
		}
	}
}

// Alive fails if the volumes have not been listed for several intervals. The process should then be
// restarted.
func (m *Monitor) Alive() error {
	if last := time.Unix(0, m.found.Load()); m.cfg.Clock.Since(last) > 3*m.cfg.Interval+m.cfg.Timeout {
		return fmt.Errorf("the volumes of this node were last found at %s", last.Format(time.RFC3339))
	}
	return nil
}

// Ready returns nil if Config.KubeletDir is the kubelet's directory and the last report was written.
func (m *Monitor) Ready() error { return errors.Join(m.host.checkKubeletDir(), m.reports.ready()) }

// logChanges logs the failures that have begun, changed or ended since they were put into logged.
func (m *Monitor) logChanges(logger klog.Logger, logged map[volume.Handle]*volume.Condition, now time.Time) {
	for handle, v := range m.states.volumes {
		c := v.condition
		if c == nil || c == logged[handle] {
			continue
		}
		logged[handle] = c
		var paths []string
		for _, t := range v.targets {
			paths = append(paths, t.path)
		}
		logger.Info("Volume is failing", "volumeHandle", handle, "kind", c.Kind, "reason", c.Reason, "message", c.Message, "paths", paths)
	}
	for handle, c := range logged {
		switch v := m.states.volumes[handle]; {
		case v != nil && v.condition != nil:
			continue
		case v != nil && v.recovered(now):
			logger.Info("Volume has recovered", "volumeHandle", handle, "from", c.Reason)
		default:
			logger.Info("Failing volume was unmounted", "volumeHandle", handle, "reason", c.Reason)
		}
		delete(logged, handle)
	}
}

// finish handles the results of a tick. A result that changes the report counts only after the volumes
// were listed again, because probes during an unmount can return anything.
func (m *Monitor) finish(ctx context.Context, results []result, now time.Time) {
	if slices.ContainsFunc(results, m.states.changes) {
		listed := m.find(ctx, now)
		for i := range results {
			if !listed && m.states.changes(results[i]) {
				results[i].unknown = true
			}
		}
	}

	for _, r := range results {
		m.states.finish(r, now)
	}
}

// find refreshes the list of volumes, and keeps the old list on error.
func (m *Monitor) find(ctx context.Context, now time.Time) (ok bool) {
	found, err := m.host.volumes()
	if err != nil {
		m.metrics.errors.Inc()
		klog.FromContext(ctx).Error(err, "Failed to find the volumes of this node, retrying", "after", m.cfg.Interval)
		return false
	}
	m.found.Store(now.UnixNano())
	m.metrics.volumes.Set(float64(len(found)))
	m.metrics.lastChecked.Set(float64(now.Unix()))
	if m.states.update(found, now) {
		m.reports.volumeUnmounted()
	}
	return true
}

// findNetwork refreshes the node's addresses, and keeps the old ones on error.
func (m *Monitor) findNetwork() error {
	network, err := m.host.network()
	if err == nil {
		m.reports.setNetwork(network)
	}
	return err
}

// startChecks starts the due checks within half a tick, and returns the results that arrive meanwhile.
// It staggers them because each blocked system call occupies a thread.
func (m *Monitor) startChecks(ctx context.Context, due map[volume.Handle]*volumeState) (results []result) {
	for handle, v := range due {
		go m.check(ctx, handle, v, v.targets)
		select {
		case r := <-m.results:
			results = append(results, r)
		case <-m.cfg.Clock.After(tick / 2 / time.Duration(len(due))):
		}
	}
	return results
}

func (m *Monitor) check(ctx context.Context, handle volume.Handle, checked *volumeState, targets []target) {
	r := result{handle: handle, checked: checked}
	responded := func() { checked.responded.Store(true) }
	err := runner.Recover(klog.FromContext(ctx).WithValues("volumeHandle", handle), m.metrics.errors, func() error {
		r.condition = m.host.check(ctx, handle, targets, responded)
		return nil
	})
	r.unknown = err != nil
	select {
	case m.results <- r:
	case <-ctx.Done():
	}
}

func countFailing(reports []volume.VolumeReport) (n int) {
	for _, r := range reports {
		if r.Condition != nil {
			n += len(r.Handles)
		}
	}
	return n
}
