package app

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/testutil"

	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// supervised is a controller with one feature, whose availability a test sets.
type supervised struct {
	built controllers
	task  task
	ended chan error

	mu      sync.Mutex
	now     availability
	err     error
	running []string
}

// supervise starts the task. Each run of the feature ends with finish, once it is stopped.
func supervise(t *testing.T, now availability, finish func(context.Context)) *supervised {
	s := &supervised{now: now, ended: make(chan error, 1)}
	driver, _ := csiclient.New(csiclient.Config{Address: "/nowhere"})
	check := func(context.Context) (availability, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.now, s.err
	}
	run := func(ctx context.Context, stop <-chan struct{}, variant string) error {
		s.change(func() { s.running = append(s.running, variant) })
		<-stop
		finish(ctx)
		s.change(func() { s.running = s.running[1:] })
		return nil
	}
	tasks, err := deps{opts: NewOptions(), driver: driver, registry: metrics.NewKubeRegistry()}.featureTask(&s.built, controllerSnapshotter, feature{"snapshots", check, run})
	if err != nil {
		t.Fatal(err)
	}
	s.task = tasks[0]
	go func() { s.ended <- s.task.run(t.Context()) }()
	synctest.Wait()
	return s
}

func (s *supervised) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func TestFeatureRunsWhileItIsAvailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		missing := availability{lacks: "the CRDs are missing"}
		s := supervise(t, missing, func(context.Context) {})
		for _, step := range []struct {
			what string
			now  availability
			err  error
			want []string
		}{
			{"missing at the start", missing, nil, nil},
			{"installed", availability{variant: "v1beta2"}, nil, []string{"v1beta2"}},
			{"the API server does not answer", missing, errors.New("timeout"), []string{"v1beta2"}},
			{"upgraded", availability{variant: "v1"}, nil, []string{"v1"}},
			{"removed", missing, nil, nil},
		} {
			s.change(func() { s.now, s.err = step.now, step.err })
			<-time.After(checkWhileOn)
			synctest.Wait()
			s.change(func() {
				if !slices.Equal(s.running, step.want) {
					t.Errorf("%s: %q run, want %q", step.what, s.running, step.want)
				}
			})
			if gauge, _ := testutil.GetGaugeMetricValue(s.built.features.gauge.WithLabelValues("snapshots")); int(gauge) != len(step.want) {
				t.Errorf("%s: the gauge is %v", step.what, gauge)
			}
			problems := s.built.features.problems()
			if warned := len(problems) == 1 && problems[0].Code == status.ControllerUnavailable && strings.Contains(problems[0].Message, missing.lacks); warned != (step.want == nil) {
				t.Errorf("%s: the problems are %v", step.what, problems)
			}
		}
	})
}

// A snapshot may take longer than the drain, which would keep the leases from the next attacher.
func TestDrainCancelsAHangingFeatureInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := supervise(t, availability{variant: "v1"}, func(ctx context.Context) { <-ctx.Done() })
		began := time.Now()
		s.task.drain()
		if err := <-s.ended; err != nil || time.Since(began) != NewOptions().DrainTimeout/2 {
			t.Errorf("the task returned %v after %v", err, time.Since(began))
		}
	})
}
