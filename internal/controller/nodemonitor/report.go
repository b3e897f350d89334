package nodemonitor

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// refreshInterval is how often the report is rewritten while a volume fails.
	refreshInterval = time.Minute
	// Backoff of failed requests.
	retryMin = time.Second
	retryMax = 30 * time.Second
	// A report over maxReportBytes loses its messages. Annotations are limited to 256 KiB, and a driver may
	// have a long message for each volume.
	maxReportBytes = 128 << 10
	// maxGoneDisks bounds the disks in a report that are no longer mounted.
	maxGoneDisks = 256
	// requestTimeout bounds one request to the API server.
	requestTimeout = 10 * time.Second
)

// reporter writes the reports in its own goroutine, so that checks continue during an API server
// outage. While all volumes are healthy, it writes only when the node has a new disk.
type reporter struct {
	cfg     Config
	metrics *monitorMetrics
	host    hostInterface
	// changed wakes run.
	changed chan struct{}

	mu sync.Mutex
	// volumes, disks and network are the desired report.
	volumes []volume.VolumeReport
	disks   []string
	network *volume.NodeNetwork
	// holdAt is when to read the node's hold next, or zero. Polling continues until holdUntil even without
	// a hold.
	holdAt, holdUntil time.Time
	// err is why the last report was not written.
	err error

	// Owned by run.
	clean     []volume.CleanVolume
	notClean  []volume.NotCleanVolume
	written   volume.NodeReport
	writtenAt time.Time
}

func newReporter(cfg Config, metrics *monitorMetrics, host hostInterface) *reporter {
	r := &reporter{
		cfg: cfg, metrics: metrics, host: host, changed: make(chan struct{}, 1),
		err: errors.New("no report was written yet"),
	}
	r.volumeUnmounted() // possibly, while no monitor ran
	return r
}

// last reads the previous process's report.
func (r *reporter) last(ctx context.Context) (volume.NodeReport, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	csiNode, err := r.cfg.Client.StorageV1().CSINodes().Get(ctx, r.cfg.NodeName, metav1.GetOptions{})
	if err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.err = fmt.Errorf("reading CSINode %s: %w", r.cfg.NodeName, err)
		return volume.NodeReport{}, r.err
	}
	// The leader has not acted on a report that is missing or unreadable either.
	report, _ := volume.ParseNodeReport(csiNode.Annotations[volume.NodeReportKey(r.cfg.Drivers.Name())])
	return report, nil
}

// set replaces the desired report.
func (r *reporter) set(volumes []volume.VolumeReport) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !reflect.DeepEqual(r.volumes, volumes) {
		r.volumes = volumes
		runner.Signal(r.changed)
	}
}

// addDisks adds the disks that are new. That one has left is not worth a write, and it may be back after a reboot.
func (r *reporter) addDisks(disks []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if sets.New(r.disks...).HasAll(disks...) {
		return
	}

	gone := slices.DeleteFunc(slices.Clone(r.disks), sets.New(disks...).Has)
	r.disks = slices.Concat(disks, gone[:min(len(gone), maxGoneDisks)])
	runner.Signal(r.changed)
}

func (r *reporter) setNetwork(network *volume.NodeNetwork) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !reflect.DeepEqual(r.network, network) {
		r.network = network
		runner.Signal(r.changed)
	}
}

// volumeUnmounted starts polling the node's hold, because the volume may have been fenced.
func (r *reporter) volumeUnmounted() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.holdAt = r.cfg.Clock.Now()
	r.holdUntil = r.holdAt.Add(holdPollWindow)
	runner.Signal(r.changed)
}

// extendHoldPoll keeps the polling up for a volume that is still staged. It may be fenced at any time,
// such as at the end of its stall timeout.
func (r *reporter) extendHoldPoll(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.holdUntil = now.Add(holdPollWindow)
}

func (r *reporter) ready() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// run reports until ctx ends.
func (r *reporter) run(ctx context.Context) {
	timer := r.cfg.Clock.NewTimer(0)
	defer timer.Stop()
	failures := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.changed:
		case <-timer.C():
		}
		pause, err := r.step(ctx)
		if err != nil && ctx.Err() == nil {
			r.metrics.reports.WithLabelValues("failed").Inc()
			failures++
			pause = backoff.Exponential(retryMin, retryMax, failures)
			klog.FromContext(ctx).Error(err, "Failed to report the volumes of this node, retrying", "after", pause)
		} else {
			failures = 0
		}
		timer.Stop()
		if pause > 0 {
			timer.Reset(pause)
		}
	}
}

// step reads the hold and writes the report if they are due. It returns the delay until the next step,
// or 0 to wait for a change.
func (r *reporter) step(ctx context.Context) (pause time.Duration, err error) {
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.err = err
	}()

	// Report the volumes even if the hold cannot be read.
	holdErr := r.checkHold(ctx)

	r.mu.Lock()
	report := volume.NodeReport{Interval: metav1.Duration{Duration: r.cfg.Interval}, Pod: r.cfg.Pod, Volumes: r.volumes, Disks: r.disks, Clean: r.clean, NotClean: r.notClean, Network: r.network}
	holdAt := r.holdAt
	r.mu.Unlock()

	failing := countFailing(report.Volumes) > 0
	now := r.cfg.Clock.Now()
	same := reflect.DeepEqual(report.Volumes, r.written.Volumes) && reflect.DeepEqual(report.Clean, r.written.Clean) &&
		slices.Equal(report.NotClean, r.written.NotClean) && reflect.DeepEqual(report.Network, r.written.Network) && slices.Equal(report.Disks, r.written.Disks)
	unwritten := r.writtenAt.IsZero() || !same
	refreshDue := failing && now.Sub(r.writtenAt) >= refreshInterval
	if unwritten || refreshDue {
		report.Time = metav1.NewMicroTime(now)
		if err := r.write(ctx, report); err != nil {
			return 0, errors.Join(holdErr, err)
		}
		logClean(klog.FromContext(ctx), r.written, report)
		r.written = report
		r.writtenAt = now
	}

	// The next step is the refresh of a failure or the next read of the hold, whichever comes first.
	if failing {
		pause = r.writtenAt.Add(refreshInterval).Sub(now)
	}
	if holdAt.IsZero() {
		return pause, holdErr
	}
	if pause == 0 || holdAt.Sub(now) < pause {
		pause = max(holdAt.Sub(now), time.Millisecond)
	}
	return pause, holdErr
}

// withoutMessages keeps only the kinds and reasons of the conditions.
func withoutMessages(report volume.NodeReport) volume.NodeReport {
	report.NotClean = nil
	report.Volumes = slices.Clone(report.Volumes)
	for i, r := range report.Volumes {
		if r.Condition != nil {
			report.Volumes[i].Condition = &volume.Condition{Kind: r.Condition.Kind, Reason: r.Condition.Reason, OnNetwork: r.Condition.OnNetwork, OnDisk: r.Condition.OnDisk}
		}
	}
	return report
}

// write puts the report on the node's CSINode.
func (r *reporter) write(ctx context.Context, report volume.NodeReport) error {
	value, err := report.Encode()
	if err == nil && len(value) > maxReportBytes {
		value, err = withoutMessages(report).Encode()
	}
	if err != nil {
		return err
	}
	body := map[string]any{"metadata": map[string]any{
		"annotations": map[string]string{volume.NodeReportKey(r.cfg.Drivers.Name()): value},
	}}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, err := kube.MergePatch(ctx, r.cfg.Client.StorageV1().CSINodes(), r.cfg.NodeName, body); err != nil {
		return fmt.Errorf("writing annotation %s of CSINode %s: %w", volume.NodeReportKey(r.cfg.Drivers.Name()), r.cfg.NodeName, err)
	}
	r.metrics.reports.WithLabelValues("written").Inc()
	return nil
}
