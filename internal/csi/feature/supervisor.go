// Package feature runs the parts of a controller while the driver and the API server have what they need.
package feature

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// A feature is checked whenever the driver reconnects, and this often while it is off and on.
const checkWhileOff, checkWhileOn = 10 * time.Second, time.Minute

// checkTimeout ends a check that gets no answer.
const checkTimeout = 10 * time.Second

// Feature is a part of a controller that needs a capability of the driver, and perhaps an optional API.
type Feature struct {
	Name string
	// Check returns an error if it cannot tell now.
	Check func(context.Context) (Availability, error)
	// Run returns once stop is closed and its calls have ended.
	Run func(ctx context.Context, stop <-chan struct{}, variant string) error
}

// Availability has one of its fields set.
type Availability struct {
	// Variant is how the feature can run, such as the version of its API. A change restarts the feature.
	Variant string
	// Lacks is why it cannot.
	Lacks string
}

// Supervisor starts and stops features, and shows which of them run.
type Supervisor struct {
	driverChanged func() <-chan struct{}
	grace         time.Duration
	gauge         *metrics.GaugeVec

	mu sync.Mutex
	// lacks has the reason of each feature that is off, and features the names of each controller's.
	lacks    map[string]string
	features map[string][]string
}

// NewSupervisor registers the gauge of Features. The channel from driverChanged is closed when the driver next
// reconnects. The calls of a feature that is stopped are cancelled after grace.
func NewSupervisor(registry metrics.KubeRegistry, driverChanged func() <-chan struct{}, grace time.Duration) (*Supervisor, error) {
	var set metricset.Set
	gauge := set.GaugeVec("ha_sidecar_feature_available",
		"1 if the driver and the API server have what a feature of the resizer or snapshotter needs.", "feature")
	if err := set.Register(registry); err != nil {
		return nil, err
	}
	return &Supervisor{driverChanged: driverChanged, grace: grace, gauge: gauge, lacks: map[string]string{}, features: map[string][]string{}}, nil
}

func (s *Supervisor) set(feature, lacks string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lacks[feature] = lacks
	if lacks == "" {
		s.gauge.WithLabelValues(feature).Set(1)
	} else {
		s.gauge.WithLabelValues(feature).Set(0)
	}
}

// Problems has a warning for each controller of which no feature runs. s may be nil.
func (s *Supervisor) Problems() (problems []status.Problem) {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, controller := range slices.Sorted(maps.Keys(s.features)) {
		features := s.features[controller]
		anyRuns := slices.ContainsFunc(features, func(name string) bool { return s.lacks[name] == "" })
		if !anyRuns {
			problems = append(problems, status.Problem{
				Code: status.ControllerUnavailable, Warning: true, Message: fmt.Sprintf("the %s does nothing, because %s", controller, s.lacks[features[0]]),
				Remedy: "it starts by itself once that is installed; if it is not needed, remove it from --controllers (sidecar.controllers in the chart)",
			})
		}
	}
	return problems
}

// Add registers the features of a controller. run runs each while it is available, until drain is called.
func (s *Supervisor) Add(controller string, features ...Feature) (run func(context.Context) error, drain func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range features {
		s.features[controller] = append(s.features[controller], f.Name)
	}
	draining := make(chan struct{})
	run = func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		for _, f := range features {
			group.Go(func() error {
				return s.supervise(klog.NewContext(ctx, klog.FromContext(ctx).WithValues("feature", f.Name)), draining, f)
			})
		}
		return group.Wait()
	}
	return run, sync.OnceFunc(func() { close(draining) })
}

// supervise starts and stops a feature until draining is closed or ctx ends.
func (s *Supervisor) supervise(ctx context.Context, draining <-chan struct{}, f Feature) error {
	var current Availability
	failed := make(chan error, 1)
	stop := func() {}
	defer func() { stop() }()

	for {
		// The channel is taken first, so that a reconnect during the check leads to another check.
		reconnected := s.driverChanged()
		now, err := checkWithin(ctx, draining, f)

		// A feature stays as it is unless a check has shown a change.
		changed := now != current
		switch {
		case err != nil:
			klog.FromContext(ctx).Info("Cannot check whether a feature is available, retrying", "reason", err.Error())
		case changed && now.Lacks != "":
			klog.FromContext(ctx).Info("Feature is off until it becomes available", "reason", now.Lacks)
			stop()
		case changed:
			klog.FromContext(ctx).Info("Starting a feature", "variant", now.Variant)
			stop()
			stop = s.start(ctx, f, now.Variant, failed)
		}
		if err == nil {
			current = now
			s.set(f.Name, now.Lacks)
		}

		interval := checkWhileOff
		if err == nil && now.Lacks == "" {
			interval = checkWhileOn
		}
		select {
		case <-reconnected:
		case <-time.After(interval):
		case err := <-failed:
			return fmt.Errorf("running %s: %w", f.Name, err)
		case <-draining:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// checkWithin bounds a check, so that it never delays a drain.
func checkWithin(ctx context.Context, draining <-chan struct{}, f Feature) (Availability, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	go func() {
		select {
		case <-draining:
			cancel()
		case <-ctx.Done():
		}
	}()
	return f.Check(ctx)
}

// start runs a feature until stop is called, which waits for its end.
func (s *Supervisor) start(ctx context.Context, f Feature, variant string, failed chan<- error) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		if err := f.Run(ctx, stopping, variant); err != nil {
			select {
			case failed <- err:
			default: // an earlier run has failed too
			}
		}
	}()
	return sync.OnceFunc(func() {
		defer cancel()
		close(stopping)
		deadline := time.AfterFunc(s.grace, cancel)
		defer deadline.Stop()
		<-stopped
	})
}
