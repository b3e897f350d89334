package outage

import (
	"testing"
	"time"
)

func TestWhenAPodPages(t *testing.T) {
	for name, c := range map[string]struct {
		pod   downPod
		after time.Duration
	}{
		"it stays":                {downPod{stays: true}, 90 * time.Second},
		"it is being moved":       {downPod{}, 5 * time.Minute},
		"it stays in maintenance": {downPod{stays: true, inMaintenance: true}, 10 * time.Minute},
		"it waits in maintenance": {downPod{inMaintenance: true}, 10 * time.Minute},
	} {
		for downFor, want := range map[time.Duration]bool{c.after - time.Second: false, c.after: true, 24 * time.Hour: true} {
			c.pod.downFor = downFor
			if c.pod.pages() != want {
				t.Errorf("%s: after %v it pages: %v", name, downFor, !want)
			}
		}
	}
}

func TestWorkloadThatIsAtFaultNeverPages(t *testing.T) {
	if (downPod{downFor: 24 * time.Hour, stays: true, workloadAtFault: true}).pages() {
		t.Error("it pages")
	}
}
