package app

import (
	"strings"
	"testing"
)

func TestEnabledControllers(t *testing.T) {
	for selection, want := range map[string]string{
		"*":                  "provisioner attacher health failover",
		"*,-failover":        "provisioner attacher health",
		"-failover,*":        "provisioner attacher health",
		"provisioner":        "provisioner",
		"*,-provisioner":     "attacher health failover",
		"attacher":           "attacher",
		"health":             "health",
		"attacher,health":    "attacher health",
		"health,failover":    "health failover",
		"*,attacher":         "provisioner attacher health failover",
		"attacher,-attacher": "!runs nothing",
		"":                   "!no controller",
		"-failover":          "!runs nothing",
		"failover,attacher":  "!failover needs health",
		"*,-health":          "!failover needs health",
		"nosuch":             "!provisioner, attacher, health, failover",
		"*,-nosuch":          "!no controller",
		"Health":             "!no controller",
	} {
		got, err := (&Options{Controllers: strings.Split(selection, ",")}).enabled()
		if message, fails := strings.CutPrefix(want, "!"); fails {
			if err == nil || !strings.Contains(err.Error(), message) || !strings.Contains(err.Error(), "--controllers") {
				t.Errorf("--controllers=%s: %v, %v; want an error with %q", selection, got, err, message)
			}
			continue
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("--controllers=%s: %v, %v; want %s", selection, got, err, want)
		}
	}
}

// The chart grants access to node Leases only with the health controller.
func TestOnlyHealthWatchesHeartbeats(t *testing.T) {
	for controller, want := range map[string]int{controllerAttacher: 0, controllerHealth: 1} {
		p := &process{enabled: []string{controller}}
		if got := len(p.heartbeats(slowInformer{})); got != want {
			t.Errorf("with %s alone %d informers of leases run, want %d", controller, got, want)
		}
	}
}
