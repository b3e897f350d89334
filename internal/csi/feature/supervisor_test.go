package feature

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

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const grace = 10 * time.Second

// supervised is a controller with one feature, whose availability a test sets.
type supervised struct {
	*Supervisor
	drain func()
	ended chan error

	mu      sync.Mutex
	now     Availability
	err     error
	running []string
}

// supervise starts the task. Each run of the feature ends with finish, once it is stopped.
func supervise(t *testing.T, now Availability, finish func(context.Context)) *supervised {
	s := &supervised{now: now, ended: make(chan error, 1)}
	check := func(context.Context) (Availability, error) {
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
	var err error
	s.Supervisor, err = NewSupervisor(metrics.NewKubeRegistry(), func() <-chan struct{} { return nil }, grace)
	if err != nil {
		t.Fatal(err)
	}
	runAll, drain := s.Add("snapshotter", Feature{"snapshots", check, run})
	s.drain = drain
	go func() { s.ended <- runAll(t.Context()) }()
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
		missing := Availability{Lacks: "the CRDs are missing"}
		s := supervise(t, missing, func(context.Context) {})
		for _, step := range []struct {
			what string
			now  Availability
			err  error
			want []string
		}{
			{"missing at the start", missing, nil, nil},
			{"installed", Availability{Variant: "v1beta2"}, nil, []string{"v1beta2"}},
			{"the API server does not answer", missing, errors.New("timeout"), []string{"v1beta2"}},
			{"upgraded", Availability{Variant: "v1"}, nil, []string{"v1"}},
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
			if gauge, _ := testutil.GetGaugeMetricValue(s.gauge.WithLabelValues("snapshots")); int(gauge) != len(step.want) {
				t.Errorf("%s: the gauge is %v", step.what, gauge)
			}
			problems := s.Problems()
			if warned := len(problems) == 1 && problems[0].Code == status.ControllerUnavailable && strings.Contains(problems[0].Message, missing.Lacks); warned != (step.want == nil) {
				t.Errorf("%s: the problems are %v", step.what, problems)
			}
		}
	})
}

// A snapshot may take longer than the drain, which would keep the leases from the next attacher.
func TestDrainCancelsAHangingFeatureInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := supervise(t, Availability{Variant: "v1"}, func(ctx context.Context) { <-ctx.Done() })
		began := time.Now()
		s.drain()
		if err := <-s.ended; err != nil || time.Since(began) != grace {
			t.Errorf("the task returned %v after %v", err, time.Since(began))
		}
	})
}
