package move

import (
	"regexp"
	"testing"
)

func TestNoForecastAdvisesToStopANodeOrAPod(t *testing.T) {
	stops := regexp.MustCompile(`confirm-off|out-of-service|delete the pod|drain the node|reboot|by hand`)
	// These need a pod that has been evicted or deleted, or a fence that has begun, which no forecast assumes.
	onlyInOutages := map[Reason]bool{"NotDetached": true, "NotStopped": true, HeldUntilClean: true, "DetachPending": true, "DetachUnconfirmed": true, "ProofLost": true}
	// These describe a pod that is down.
	onlyInOutages[AwaitingKubelet], onlyInOutages[CannotStart], onlyInOutages[NodeFlaps] = true, true, true
	for _, row := range rows {
		if remedy := row.Reason.Forecast().Remedy; stops.MatchString(remedy) && !onlyInOutages[row.Reason] {
			t.Errorf("a forecast with %s advises: %s", row.Reason, remedy)
		}
	}
}
