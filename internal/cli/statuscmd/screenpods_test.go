package statuscmd

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestForecastSaysWhatKubernetesWouldDo(t *testing.T) {
	pod := protectedPod
	pod.DeadNode = status.Outcome{Result: status.Blocked, Reason: "AttachNotRequired", Replaced: true, SecondWriter: true}
	pod.PowerLoss = status.Outcome{Result: status.Blocked, Reason: "AttachNotRequired", Replaced: true}
	newFixture(t).install(clusterReport(pod))

	run(t, "status -o wide").want(t, exitUnprotected, "would get a second writer", "Kubernetes would replace it", "with a second writer (hang)", "!would stay")
}
