package statuscmd

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestSidecarWithoutFailoverLeavesItsPodsToCluster(t *testing.T) {
	for name, c := range map[string]struct {
		states           string
		surveys, cluster bool
		code             int
		text             string
	}{
		"off":            {"off", false, true, 0, "leaves the failover to ha-sidecar cluster"},
		"no attacher":    {"off", true, true, 0, "!NotEnforcing"},
		"off and alone":  {"off", false, false, exitUnprotected, "NotEnforcing"},
		"observes":       {"observe", true, true, exitUnprotected, "NotEnforcing"},
		"states nothing": {"", false, true, exitUnprotected, "NotEnforcing"},
	} {
		t.Run(name, func(t *testing.T) {
			f, sidecar, pod := newFixture(t), sidecarReport(), protectedPod
			pod.LostPath = observed(pod.LostPath)
			sidecar.Pods, sidecar.Instance.Problems = []status.Pod{pod}, []status.Problem{{Code: status.NotEnforcing}}
			if !c.surveys {
				sidecar.Pods, sidecar.Instance.SurveyedAt = nil, time.Time{}
			}
			coverage.Statement{Mode: c.states}.Write(f.install(sidecar).lease)
			if c.cluster {
				f.install(clusterReport(protectedPod))
			}
			run(t, "status").want(t, c.code, c.text)
		})
	}
}
