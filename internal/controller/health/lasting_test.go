package health

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestEventOfALastingFailureIsRepeatedBeforeItExpires(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.driver.reports(true, false, volReading(volume.Degraded, "Slow"))
		r.sleep(events.RepeatAfter)
		r.wantEvents("Slow")

		r.sleep(events.RepeatAfter)
		r.wantEvents("Slow")

		r.driver.reports(true, false, volume.Reading{Key: volume.Key{Handle: "vol"}})
		r.sleep(2 * events.RepeatAfter)
		r.wantEvents("healthy again")
	})
}

func TestDriverIsAskedAtTheQuietIntervalUnlessAReportAwaitsConfirmation(t *testing.T) {
	const quiet = 5 * time.Minute
	sweeps := func(r *fixture) int {
		r.driver.mu.Lock()
		defer r.driver.mu.Unlock()
		return len(r.driver.starts)
	}

	run(t, func(c *Config) { c.QuietInterval = quiet }, baseObjects(), func(r *fixture) {
		r.driver.reports(true, false, volReading(volume.Degraded, "Slow"))
		r.sleep(quiet - time.Minute)
		if n := sweeps(r); n != 1 {
			t.Fatalf("%d sweeps within the quiet interval, want 1", n)
		}

		r.sleep(4 * time.Minute)
		r.wantVerdicts("vol@ Degraded confirmed=true suspect=false")
		if n := sweeps(r); n != 1+DefaultConfirmations {
			t.Errorf("%d sweeps, want no more than the confirmation needs", n)
		}
	})
}

func TestGaugeCountsAFailingClaimWithoutItsName(t *testing.T) {
	const gauge = "csi_controller_volume_health_status"
	run(t, nil, baseObjects(), func(r *fixture) {
		claim := r.claim("pv")
		r.driver.reports(true, false, volReading(volume.Inaccessible, "VolumeNotFound"))
		r.waitIntervals(2)
		r.wantMetric(gauge + "{namespace=" + claim.Namespace + ",status=Inaccessible} 1")

		r.driver.reports(true, false, volume.Reading{Key: volume.Key{Handle: "vol"}})
		r.waitIntervals(2)
		families, err := r.registry.Gather()
		r.must(err)
		for _, family := range families {
			if family.GetName() == gauge {
				t.Errorf("after the recovery: %v", family)
			}
		}
	})
}
