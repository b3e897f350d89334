package survey

import (
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestForecastOfASuccessorSaysWhichNodeItsRemedyConcerns(t *testing.T) {
	outage := status.Outage{Node: "failed", Remedy: "drain and reboot the node"}
	if remedy := remedyFor(&status.Pod{Node: "healthy"}, outage); !strings.Contains(remedy, "node failed") {
		t.Errorf("a user would drain the healthy node: %q", remedy)
	}
	if remedy := remedyFor(&status.Pod{Node: "failed"}, outage); remedy != outage.Remedy {
		t.Errorf("on the failed node, the remedy is %q", remedy)
	}
}
