package statuscmd

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestForecastSaysWhatKubernetesWouldDo(t *testing.T) {
	pod := protectedPod
	pod.DeadNode = status.Outcome{Result: status.Blocked, Reason: "AttachNotRequired", Replaced: true, SecondWriter: true}
	pod.PowerLoss = status.Outcome{Result: status.Blocked, Reason: "AttachNotRequired", Replaced: true}
	newFixture(t).install(clusterReport(pod))

	run(t, "status -o wide").want(t, exitUnprotected, "would get a second writer", "Kubernetes would replace it", "with a second writer (hang)", "!would stay")
}

func TestBreakerNamesTheNodesThatItLeavesOut(t *testing.T) {
	r := clusterReport(protectedPod)
	r.Instance.Breaker = status.Breaker{State: "closed", Nodes: 2, Limit: 1, Excluded: []string{"worker-1"}}
	newFixture(t).install(r)

	run(t, "status").want(t, 0, "Failing: worker-1", "!pods move while")
	run(t, "status -o wide").want(t, 0, "1 of 3 nodes down (worker-1); 0 of the other 2 failing, limit 1")
}

func TestNodeThatIsOffIsNamedAndCounted(t *testing.T) {
	r := clusterReport(protectedPod)
	r.Instance.Breaker = status.Breaker{State: "closed", Nodes: 2, Limit: 1}
	r.Instance.Nodes = []status.Node{{Name: "worker-3", NotReadySince: now.Add(-13 * time.Hour)}}
	newFixture(t).install(r)

	run(t, "status").want(t, 0, "power ! Failing: worker-3", "!pods move while")
	run(t, "status -o wide").want(t, 0, "1 of 3 nodes down (worker-3); 0 of the other 2 failing", "Not Ready: worker-3 for 13h")
}
