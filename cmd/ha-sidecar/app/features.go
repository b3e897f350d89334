package app

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// A feature is checked whenever the driver reconnects, and this often while it is off and on.
const checkWhileOff, checkWhileOn = 10 * time.Second, time.Minute

// feature is a part of a controller that needs a capability of the driver, and perhaps an optional API.
type feature struct {
	name string
	// check returns an error if it cannot tell now.
	check func(context.Context) (availability, error)
	// run returns once stop is closed and its calls have ended.
	run func(ctx context.Context, stop <-chan struct{}, variant string) error
}

// availability has one of its fields set.
type availability struct {
	// variant is how the feature can run, such as the version of its API. A change restarts the feature.
	variant string
	// lacks is why it cannot.
	lacks string
}

// served is the availability of a feature whose other needs are met.
func (d deps) served(ctx context.Context, group string, versions []string, resources ...string) (availability, error) {
	version, err := kube.ServedVersion(ctx, d.clients.Work.Discovery().RESTClient(), group, versions, resources...)
	if version == "" {
		return availability{lacks: fmt.Sprintf("the API server has no %s in %s/%s", strings.Join(resources, " and "), group, strings.Join(versions, " or "))}, err
	}
	return availability{variant: version}, nil
}

// featureStates shows which features run.
type featureStates struct {
	gauge *metrics.GaugeVec
	mu    sync.Mutex
	// lacks has the reason of each feature that is off, and features the names of each controller's.
	lacks    map[string]string
	features map[string][]string
}

func (s *featureStates) set(feature, lacks string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lacks[feature] = lacks
	if lacks == "" {
		s.gauge.WithLabelValues(feature).Set(1)
	} else {
		s.gauge.WithLabelValues(feature).Set(0)
	}
}

// problems has a warning for each controller of which no feature runs. s may be nil.
func (s *featureStates) problems() (problems []status.Problem) {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, controller := range slices.Sorted(maps.Keys(s.features)) {
		if features := s.features[controller]; !slices.ContainsFunc(features, func(name string) bool { return s.lacks[name] == "" }) {
			problems = append(problems, status.Problem{
				Code: status.ControllerUnavailable, Warning: true, Message: fmt.Sprintf("the %s does nothing, because %s", controller, s.lacks[features[0]]),
				Remedy: "it starts by itself once that is installed; if it is not needed, remove it from --controllers (sidecar.controllers in the chart)",
			})
		}
	}
	return problems
}

// featureTask runs each of a controller's features while it is available. A drain gives their calls half of
// --drain-timeout: a cancelled one is repeated by the next leader, and must not keep the leases from being released.
func (d deps) featureTask(c *controllers, controller string, features ...feature) ([]task, error) {
	if c.features == nil {
		c.features = &featureStates{lacks: map[string]string{}, features: map[string][]string{}, gauge: metrics.NewGaugeVec(&metrics.GaugeOpts{
			Name: "ha_sidecar_feature_available", Help: "1 if the driver and the API server have what a feature of the resizer or snapshotter needs.", StabilityLevel: metrics.ALPHA,
		}, []string{"feature"})}
		if err := d.registry.Register(c.features.gauge); err != nil {
			return nil, fmt.Errorf("registering the metric of features: %w", err)
		}
	}
	for _, f := range features {
		c.features.features[controller] = append(c.features.features[controller], f.name)
	}
	draining := make(chan struct{})
	run := func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		for _, f := range features {
			group.Go(func() error {
				return d.supervise(klog.NewContext(ctx, klog.FromContext(ctx).WithValues("feature", f.name)), draining, f, c.features)
			})
		}
		return group.Wait()
	}
	return []task{{name: controller, run: run, drain: sync.OnceFunc(func() { close(draining) })}}, nil
}

// supervise starts and stops a feature until draining is closed or ctx ends.
func (d deps) supervise(ctx context.Context, draining <-chan struct{}, f feature, states *featureStates) error {
	var current availability
	stop, failed := func() {}, make(chan error, 1)
	defer func() { stop() }()
	for {
		changed, interval := d.driver.Changed(), checkWhileOff
		now, err := checkWithin(ctx, draining, f)
		switch {
		case err != nil:
			klog.FromContext(ctx).Info("Cannot check whether a feature is available, retrying", "reason", err.Error())
		case now == current:
		case now.lacks != "":
			klog.FromContext(ctx).Info("Feature is off until it becomes available", "reason", now.lacks)
			stop()
		default:
			klog.FromContext(ctx).Info("Starting a feature", "variant", now.variant)
			stop()
			stop = d.start(ctx, f, now.variant, failed)
		}
		if err == nil {
			current = now
			states.set(f.name, now.lacks)
		}
		if err == nil && now.lacks == "" {
			interval = checkWhileOn
		}
		select {
		case <-changed:
		case <-time.After(interval):
		case err := <-failed:
			return fmt.Errorf("running %s: %w", f.name, err)
		case <-draining:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// checkWithin bounds a check, so that it never delays a drain.
func checkWithin(ctx context.Context, draining <-chan struct{}, f feature) (availability, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	go func() {
		select {
		case <-draining:
			cancel()
		case <-ctx.Done():
		}
	}()
	return f.check(ctx)
}

// start runs a feature until stop is called, which waits for its end.
func (d deps) start(ctx context.Context, f feature, variant string, failed chan<- error) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		if err := f.run(ctx, stopping, variant); err != nil {
			select {
			case failed <- err:
			default: // an earlier run has failed too
			}
		}
	}()
	return sync.OnceFunc(func() {
		defer cancel()
		close(stopping)
		defer time.AfterFunc(d.opts.DrainTimeout/2, cancel).Stop()
		<-stopped
	})
}
