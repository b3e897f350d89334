package nodemonitor

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/sys/mountinfo"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// tick is how often results are handled, and examinations begun that are due.
const tick = time.Second

// Monitor examines the driver's volumes on one node.
type Monitor struct {
	cfg     Config
	metrics *instruments
	host    finder
	states  *states
	results chan result
	reports *reporter
	// found is when the volumes were last found, in Unix nanoseconds.
	found atomic.Int64
}

// finder is the machine as the Monitor needs it; see host.
type finder interface {
	volumes() (map[volume.Handle][]place, error)
	check(ctx context.Context, handle volume.Handle, places []place, responded func()) *volume.Condition
	staged(handle volume.Handle) bool
	left(handle volume.Handle, pv string) (bool, error)
}

type result struct {
	handle volume.Handle
	// of is what was examined.
	of        *state
	condition *volume.Condition
	// unknown: the examination itself failed.
	unknown bool
}

// New makes a Monitor.
func New(cfg Config) (*Monitor, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	if _, err := os.Stat(cfg.KubeletDir); err != nil {
		return nil, fmt.Errorf("nodemonitor: the kubelet's directory must be there, at the path that the kubelet knows: %w", err)
	}
	return newMonitor(cfg, &host{
		driver: cfg.DriverName, kubeletDir: cfg.KubeletDir, writeProbe: cfg.WriteProbe, asker: cfg.Driver,
		sys: "/sys", proc: "/proc", dev: "/dev",
		mounts: func() ([]*mountinfo.Info, error) { return mountinfo.GetMounts(nil) },
	})
}

func newMonitor(cfg Config, host finder) (*Monitor, error) {
	instruments, err := newInstruments(cfg.Registry)
	if err != nil {
		return nil, fmt.Errorf("nodemonitor: %w", err)
	}
	m := &Monitor{
		cfg: cfg, metrics: instruments, host: host,
		states:  newStates(cfg.Interval, cfg.Timeout),
		results: make(chan result),
		reports: newReporter(cfg, instruments, host),
	}
	m.found.Store(cfg.Clock.Now().UnixNano())
	return m, nil
}

// Run examines the volumes until ctx ends. It does not wait for examinations that hang.
func (m *Monitor) Run(ctx context.Context) error {
	if !m.resume(ctx) {
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { m.reports.run(ctx) })

	ticker := m.cfg.Clock.NewTicker(tick)
	defer ticker.Stop()
	var findAt time.Time
	var results []result
	for {
		now := m.cfg.Clock.Now()
		m.finish(ctx, results, now)
		if !findAt.After(now) {
			findAt = now.Add(m.cfg.Interval)
			m.find(ctx, now)
		}
		m.states.unstage(m.host.staged, now)
		m.states.expire(now)
		results = m.examine(ctx, m.states.start(now))
		volumes := m.states.report(now)
		m.metrics.failing.Set(float64(count(volumes)))
		m.reports.set(volumes)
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

// resume continues from the last report, which the first write replaces. It returns false if
// ctx ends before that could be read.
func (m *Monitor) resume(ctx context.Context) bool {
	for {
		m.found.Store(m.cfg.Clock.Now().UnixNano()) // a restart would not help
		report, err := m.reports.last(ctx)
		if err == nil {
			m.states.inherit(report)
			return true
		}
		m.metrics.errors.Inc()
		klog.FromContext(ctx).Error(err, "Failed to read the last report of this node, retrying", "after", m.cfg.Interval)
		select {
		case <-ctx.Done():
			return false
		case <-m.cfg.Clock.After(m.cfg.Interval):
		}
	}
}

// Alive is nil while the volumes are examined. The process is to be restarted if they are not
// for several intervals.
func (m *Monitor) Alive() error {
	if last := time.Unix(0, m.found.Load()); m.cfg.Clock.Since(last) > 3*m.cfg.Interval+m.cfg.Timeout {
		return fmt.Errorf("the volumes of this node were last found at %s", last.Format(time.RFC3339))
	}
	return nil
}

// Ready is nil while the last report was written.
func (m *Monitor) Ready() error { return m.reports.ready() }

// finish handles the results of a tick. One that changes what is reported counts only after the
// volumes were found again: a volume that is being unmounted may answer anything.
func (m *Monitor) finish(ctx context.Context, results []result, now time.Time) {
	if slices.ContainsFunc(results, m.states.changes) && !m.find(ctx, now) {
		for i := range results {
			results[i].unknown = results[i].unknown || m.states.changes(results[i])
		}
	}
	for _, r := range results {
		m.states.finish(r, now)
	}
}

// find brings the list of volumes up to date. If that fails the list stays as it was.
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
		m.reports.volumeLeft()
	}
	return true
}

// examine begins the examinations that are due, all within half a tick, and returns the results
// that came meanwhile. Each first waits a moment for the one before: a system call takes a thread.
func (m *Monitor) examine(ctx context.Context, due map[volume.Handle]*state) (results []result) {
	for handle, v := range due {
		go m.check(ctx, handle, v, v.places)
		select {
		case r := <-m.results:
			results = append(results, r)
		case <-m.cfg.Clock.After(tick / 2 / time.Duration(len(due))):
		}
	}
	return results
}

func (m *Monitor) check(ctx context.Context, handle volume.Handle, of *state, places []place) {
	r := result{handle: handle, of: of}
	responded := func() { of.responded.Store(true) }
	err := runner.Recover(klog.FromContext(ctx).WithValues("volumeHandle", handle), m.metrics.errors, func() error {
		r.condition = m.host.check(ctx, handle, places, responded)
		return nil
	})
	r.unknown = err != nil
	select {
	case m.results <- r:
	case <-ctx.Done():
	}
}

func count(reports []volume.VolumeReport) (n int) {
	for _, r := range reports {
		if r.Condition != nil {
			n += len(r.Handles)
		}
	}
	return n
}
