package nodestate

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
)

// The node may have returned while the last probe waited for its timeout.
func TestSilenceEndsWithTheStartOfTheLastProbe(t *testing.T) {
	renewed := time.Now()
	missedSince := renewed.Add(time.Minute)

	for lastProbeAfter, want := range map[time.Duration]bool{minSilence - time.Millisecond: false, minSilence: true} {
		probedAt := missedSince.Add(lastProbeAfter)
		l := &Leases{
			cfg:          Config{Silence: minSilence},
			seen:         map[string]observation{"n1": {at: renewed, lateAfter: 12 * time.Second}},
			ports:        map[string]port{"n1": {missedSince: missedSince, probedAt: probedAt}},
			mayFailEarly: sets.New("n1"),
		}

		if got := l.hasBeenSilent("n1", probedAt.Add(portTimeout)); got != want {
			t.Errorf("with a last probe %v after the first, the node has been silent: %t, want %t", lastProbeAfter, got, want)
		}
	}
}
