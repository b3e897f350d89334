package plan_test

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func TestEmptyNodesThatAreOutOfUseDoNotCountAsFailing(t *testing.T) {
	const covered = "pod db-1 on=n3 uses=more"
	checkRules(t, func(lines ...string) *plantest.World { return plantest.Dead("volume more").Add(lines...) }, []rule{
		{"down for no known cause", []string{"node n3 not-ready"}, move.Delays, []move.Reason{move.BreakerOpen}},
		{"cordoned", []string{"node n3 not-ready cordoned"}, move.Permits, nil},
		{"paused", []string{"node n3 not-ready" + plantest.Paused}, move.Permits, nil},
		{"known to be off", []string{"node n3 off", covered}, move.Permits, nil},
		{"cordoned with a covered pod", []string{"node n3 not-ready cordoned", covered}, move.Delays, []move.Reason{move.BreakerOpen}},
		{"that pod has opted out", []string{"node n3 not-ready cordoned", covered + plantest.OptOut}, move.Permits, nil},
		{"that pod has a local volume", []string{"node n3 not-ready cordoned", covered, "volume more local=n3"}, move.Permits, nil},
	})
}

func TestNodeCountsAsFailingOnlyOnceItHasBeenReady(t *testing.T) {
	for notReadyAfter, want := range map[time.Duration]move.Effect{time.Second: move.Permits, time.Hour: move.Delays} {
		w := plantest.Dead("node n3 unhealthy")
		node := w.Nodes["n3"]
		node.CreationTimestamp = metav1.NewTime(plantest.Noon.Add(-2 * time.Hour))
		node.Status.Conditions[0].LastTransitionTime = metav1.NewTime(node.CreationTimestamp.Add(notReadyAfter))
		wantAnswer(t, w.Decide(), "data", want)
	}
}

func TestEmptyNodeStopsCountingAfterTheCooldown(t *testing.T) {
	w := plantest.Cluster("node n3 not-ready")
	w.Nodes["n3"].Status.Conditions[0].LastTransitionTime = metav1.NewTime(w.Now.Add(-time.Minute))
	d := w.Decide()
	if want := w.Now.Add(4 * time.Minute); len(d.Breaker.Failing) != 1 || !d.Due.Equal(want) {
		t.Fatalf("%v fail until %v, want n3 until %v", d.Breaker.Failing, d.Due, want)
	}
	w.Now = d.Due
	if failing := w.Decide().Breaker.Failing; len(failing) > 0 {
		t.Errorf("%v still fail", failing)
	}
}

func TestPodsOfAMachineThatIsOffPassAnOpenBreaker(t *testing.T) {
	d := plantest.Dead("node n1 off", "node n3 not-ready", "node n4 not-ready").Decide()
	if wantAnswer(t, d, "data", move.Permits); d.Breaker.State != status.BreakerOpen {
		t.Errorf("the breaker is %s", d.Breaker.State)
	}
}

func TestLastDeadNodeOfAMassFailureWaitsAMinuteAndForNoTrial(t *testing.T) {
	for code, w := range map[move.Reason]*plantest.World{move.MayMove: plantest.Dead(), move.PowerOff: plantest.Hung()} {
		w.Add("node n3 not-ready", "node n4 not-ready").Decide()
		w.Now = w.Now.Add(20 * time.Second)
		d := w.Add("node n3", "node n4").Decide()
		wantAnswer(t, d, "data", move.Delays, move.BreakerOpen)
		w.Now = w.Now.Add(time.Minute)
		if a, _ := answerTo(w.Decide(), "data", "n1"); a.Primary().Reason != code {
			t.Errorf("after a minute: %v, want %s", codes(a), code)
		}
	}
}

func TestForecastOfAMachineThatItsPlatformStops(t *testing.T) {
	for providerID, want := range map[string]string{"": "Blocked NoFence", "k3s://n1": "Blocked NoFence", "hcloud://1": "Moves MachineOff", "aws:///a/i-1": "Blocked NoFence", "vsphere://1": "Blocked NoFence"} {
		w := plantest.Cluster("policy fence=none")
		w.Nodes["n1"].Spec.ProviderID = providerID
		pod := forecastOf(w, "n1")[0]
		if plantest.RenderOutcome(pod.Stopped) != want || plantest.RenderOutcome(pod.DeadNode) != "Blocked NoFence" {
			t.Errorf("%q: %+v, want %s if it is stopped", providerID, pod, want)
		}
		if namesValue := strings.Contains(pod.Stopped.Message, "failover.trustShutdownTaint"); namesValue != (strings.HasPrefix(providerID, "vsphere") || strings.HasPrefix(providerID, "aws")) {
			t.Errorf("%q: %s", providerID, pod.Stopped.Message)
		}
	}
}
