package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// asker is a driver that is also asked for single volumes.
type asker struct {
	*fakeDriver
	mu       sync.Mutex
	readings []volume.Reading
	err      error
	asked    []volume.Handle
}

func (a *asker) VolumeHealth(_ context.Context, handles []volume.Handle) (volume.Sweep, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.asked = append(a.asked, handles...)
	return volume.Sweep{Readings: a.readings, Complete: a.err == nil}, a.err
}

func (a *asker) returns(err error, readings ...volume.Reading) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.readings, a.err = readings, err
}

func TestVanishedVolumeIsNotHealthy(t *testing.T) {
	everywhere := volume.Key{Handle: "vol"}
	failing := volume.Reading{Key: everywhere, Conditions: []volume.Condition{{Kind: volume.Inaccessible, Reason: "ArrayDown"}}}
	gone := volume.Reading{Key: everywhere, Source: volume.SourceController, Conditions: []volume.Condition{{Kind: volume.Inaccessible, Reason: "VolumeNotFound", Message: "unknown"}}}
	healthy := volume.Reading{Key: everywhere, Source: volume.SourceController}
	a := &asker{}
	run(t, func(c *Config) { a.fakeDriver = c.Sweeper.(*fakeDriver); c.Sweeper = a }, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		a.returns(errors.New("out of order"))
		r.driver.reports(true, true, failing)
		r.waitIntervals(4)
		r.wantEvents("(ArrayDown)")
		if len(a.asked) != 0 {
			t.Errorf("asked for %v, which was listed", a.asked)
		}
		r.driver.reports(true, true)
		r.waitIntervals(4)
		r.wantVerdicts("vol@ Inaccessible confirmed=true suspect=false") // No answer changes nothing.
		r.wantEvents()
		a.returns(nil, gone)
		r.waitIntervals(2)
		r.wantVerdicts("vol@ Inaccessible confirmed=true suspect=false")
		r.wantEvents("(VolumeNotFound): unknown")
		a.returns(nil, healthy)
		r.waitIntervals(2)
		r.wantVerdicts()
		r.wantEvents("healthy again")
	})
	// A driver without the call has only its list.
	run(t, func(c *Config) { a.fakeDriver = c.Sweeper.(*fakeDriver); c.Sweeper = a }, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		a.returns(volume.ErrNoHealth)
		r.driver.reports(true, true, failing)
		r.waitIntervals(4)
		r.driver.reports(true, true)
		r.waitIntervals(3)
		r.wantVerdicts()
		r.wantEvents("(ArrayDown)", "healthy again")
	})
}

func TestDriverWithoutHealthIsNotAFailure(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.driver.fails(volume.ErrNoHealth)
		r.waitIntervals(1) // The first sweep was made before.
		before := r.counted("ha_sidecar_health_sweeps_total")
		r.waitIntervals(3)
		if after := r.counted("ha_sidecar_health_sweeps_total"); after != before {
			t.Errorf("%v sweeps counted, want none", after-before)
		}
	})
}

func TestSweepLoop(t *testing.T) {
	run(t, nil, baseObjects(newPV("pv-0", "shared"), newPV("pv-1", "shared")), func(r *fixture) {
		r.driver.mu.Lock()
		r.driver.latency = 2 * DefaultInterval // A slow driver is not asked twice at a time.
		r.driver.mu.Unlock()
		time.Sleep(10 * DefaultInterval)
		r.driver.mu.Lock()
		defer r.driver.mu.Unlock()
		if r.driver.worst != 1 {
			t.Errorf("%d sweeps at one time", r.driver.worst)
		}
		if first := r.driver.starts[1].Sub(r.driver.starts[0]); first < DefaultInterval || first > DefaultInterval*11/10 {
			t.Errorf("the second sweep came %v after the first", first)
		}
		if want := []volume.Handle{"shared", "vol"}; !slices.Equal(r.driver.asked[0], want) {
			t.Errorf("asked about %v, want %v", r.driver.asked[0], want)
		}
	})
}

// The bound includes jitter and a slow driver.
func TestConfirmedWithin(t *testing.T) {
	within := ConfirmedWithin(DefaultInterval, DefaultConfirmations, DefaultConfirmAfter)
	if least := DefaultConfirmations * DefaultInterval * 11 / 10; within != least {
		t.Errorf("confirmed within %v, want %v", within, least)
	}
	if got := ConfirmedWithin(time.Second, 1, time.Minute); got <= time.Minute {
		t.Errorf("stored statuses of an age of a minute are confirmed within %v", got)
	}
	run(t, nil, baseObjects(), func(r *fixture) {
		r.driver.reports(true, true, inaccessible(volume.Key{Handle: "vol", Node: "n1"}, t0))
		r.driver.mu.Lock()
		r.driver.latency = DefaultInterval / DefaultConfirmations
		r.driver.mu.Unlock()
		r.sleep(2 * within)
		v := r.monitor.Verdicts()
		if len(v) != 1 || !v[0].Confirmed || v[0].ConfirmedAt.Sub(v[0].Since) > within {
			t.Fatalf("verdicts %+v", v)
		}
	})
}

func TestSweepMetrics(t *testing.T) {
	run(t, nil, baseObjects(newPV("pv-2", "vol-2"), newClaim("pv-2")), func(r *fixture) {
		r.wantMetric("ha_sidecar_health_sweeps_total{result=partial} 1")
		r.wantMetric("ha_sidecar_volumes{state=Unknown} 2")
		r.driver.fails(errors.New("away"))
		r.sleep(DefaultInterval * 11 / 10)
		r.wantMetric("ha_sidecar_health_sweeps_total{result=failed} 1")
		r.driver.reports(true, false, volume.Reading{Key: volume.Key{Handle: "vol"}})
		r.sleep(DefaultInterval * 11 / 10)
		r.wantMetric("ha_sidecar_health_sweeps_total{result=complete} 1")
		r.wantMetric(fmt.Sprintf("ha_sidecar_health_last_complete_sweep_timestamp_seconds{} %v", float64(r.driver.starts[2].Unix())))
		r.wantMetric("ha_sidecar_volumes{state=Healthy} 1")
		r.wantMetric("ha_sidecar_volumes{state=Unknown} 1")
	})
}

func TestLegacyFailover(t *testing.T) {
	legacy := func(c *Config) { c.LegacyAbnormal = LegacyFailover }
	run(t, legacy, baseObjects(), func(r *fixture) {
		r.driver.reports(true, false, volReading(volume.Abnormal, "R"))
		r.sleep(5 * DefaultInterval)
		r.wantVerdicts("vol@ Degraded confirmed=true suspect=false", "vol@n1 Inaccessible confirmed=true suspect=false")
	})
}

func TestExpandLegacyCoversAttachedNodesOnly(t *testing.T) {
	abnormal := volume.Condition{Kind: volume.Abnormal, Reason: "R", Message: "m"}
	readings := []volume.Reading{
		{Key: volume.Key{Handle: "bad"}, Conditions: []volume.Condition{abnormal}},
		{Key: volume.Key{Handle: "good"}},
		{Key: volume.Key{Handle: "new dialect"}, Conditions: []volume.Condition{{Kind: volume.Inaccessible}}},
	}
	got := expandLegacy(readings, index[volume.Handle]{"bad": {"n1", "n2"}, "good": {"n3"}, "new dialect": {"n4"}})
	want := append(append([]volume.Reading{}, readings...),
		volume.Reading{Key: volume.Key{Handle: "bad", Node: "n1"}, Conditions: []volume.Condition{{Kind: volume.Inaccessible, Reason: "R", Message: "m"}}},
		volume.Reading{Key: volume.Key{Handle: "bad", Node: "n2"}, Conditions: []volume.Condition{{Kind: volume.Inaccessible, Reason: "R", Message: "m"}}},
		volume.Reading{Key: volume.Key{Handle: "good", Node: "n3"}},
	)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatal(diff)
	}
}

func TestDriverWithoutHealthIsSweptOnceItHasIt(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.driver.fails(volume.ErrNoHealth)
		r.waitIntervals(3)
		r.driver.mu.Lock()
		last := r.driver.asked[len(r.driver.asked)-1]
		r.driver.mu.Unlock()
		if len(last) > 0 {
			t.Errorf("a driver without health was asked for %q", last)
		}
		r.driver.reports(true, true, volReading(volume.Degraded, "ReplicaLost"))
		r.waitIntervals(4)
		r.wantVerdicts("vol@ Degraded confirmed=true suspect=false")
	})
}

func TestSweepsThatKeepFailingAreReported(t *testing.T) {
	for want, fail := range map[string]func(*fakeDriver){
		"the list has no end": func(d *fakeDriver) { d.fails(errors.New("the list has no end")) },
		"only some volumes":   func(d *fakeDriver) { d.reports(false, false, volume.Reading{Key: volume.Key{Handle: "vol"}}) },
	} {
		run(t, nil, baseObjects(), func(r *fixture) {
			for range 2 {
				r.driver.reports(true, false)
				r.waitIntervals(1)
				fail(r.driver)
				r.waitIntervals(1)
				r.wantEvents()
				r.waitIntervals(10)
				if got := r.events(); len(got) != 1 || !strings.HasPrefix(got[0], "Warning HealthSweepFailed") || !strings.Contains(got[0], want) {
					t.Errorf("events %q, want one with %q", got, want)
				}
			}
		})
	}
}
