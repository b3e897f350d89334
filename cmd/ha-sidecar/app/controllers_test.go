package app

import (
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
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
		"*,snapshotter":      "provisioner attacher health snapshotter failover",
		"resizer":            "resizer",
		"*,resizer,-resizer": "provisioner attacher health failover",
		"attacher,-attacher": "!runs nothing",
		"":                   "!no controller",
		"-failover":          "!runs nothing",
		"failover,attacher":  "!failover needs health",
		"*,-health":          "!failover needs health",
		"nosuch":             "!provisioner, attacher, health, resizer, snapshotter, failover",
		"*,-nosuch":          "!no controller",
		"*,powerfence":       "!no controller",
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

func TestClusterRunsTheControllersThatNeedNoDriver(t *testing.T) {
	if got, err := parse(t, "cluster").enabled(); err != nil || strings.Join(got, " ") != "health coverage powerfence failover" {
		t.Errorf("%v, %v", got, err)
	}
}

// The chart grants access to node Leases only with the health controller, and to all Leases only to ha-sidecar cluster.
func TestLeasesAreWatchedOnlyWhereTheyAreNeeded(t *testing.T) {
	driver := connected(t, csiclienttest.Start(t))
	for _, c := range []struct {
		p    *process
		want int
	}{
		{&process{driver: driver, enabled: []string{controllerAttacher}}, 0},
		{&process{driver: driver, enabled: []string{controllerHealth}}, 1},
		{&process{opts: parse(t, "cluster"), enabled: []string{controllerHealth}}, 2},
	} {
		if own, err := c.p.newInformers(&deps{clients: &kube.Clients{Work: fakeapi.New()}}); err != nil || len(own) != c.want {
			t.Errorf("with %s %d informers of leases run, want %d: %v", c.p.enabled, len(own), c.want, err)
		}
	}
}
