package failover

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestEmptyNodesThatAreOutOfUseDoNotCountAsFailing(t *testing.T) {
	const covered = "pod db-1 on=n3 uses=more"
	checkRules(t, func(lines ...string) *world { return dead("volume more").add(lines...) }, []rule{
		{"down for no known cause", []string{"node n3 not-ready"}, ActionWait, []Code{CodeBreakerOpen}},
		{"cordoned", []string{"node n3 not-ready cordoned"}, ActionMove, nil},
		{"paused", []string{"node n3 not-ready" + paused}, ActionMove, nil},
		{"known to be off", []string{"node n3 off", covered}, ActionMove, nil},
		{"cordoned with a covered pod", []string{"node n3 not-ready cordoned", covered}, ActionWait, []Code{CodeBreakerOpen}},
		{"that pod has opted out", []string{"node n3 not-ready cordoned", covered + optOut}, ActionMove, nil},
		{"that pod has a local volume", []string{"node n3 not-ready cordoned", covered, "volume more local=n3"}, ActionMove, nil},
	})
}

func TestNodeCountsAsFailingOnlyOnceItHasBeenReady(t *testing.T) {
	for notReadyAfter, want := range map[time.Duration]Action{time.Second: ActionMove, time.Hour: ActionWait} {
		w := dead("node n3 unhealthy")
		node := w.nodes["n3"]
		node.CreationTimestamp = metav1.NewTime(noon.Add(-2 * time.Hour))
		node.Status.Conditions[0].LastTransitionTime = metav1.NewTime(node.CreationTimestamp.Add(notReadyAfter))
		wantAnswer(t, w.decide(), "data", want)
	}
}

func TestEmptyNodeStopsCountingAfterTheCooldown(t *testing.T) {
	w := cluster("node n3 not-ready")
	w.nodes["n3"].Status.Conditions[0].LastTransitionTime = metav1.NewTime(w.now.Add(-time.Minute))
	d := w.decide()
	if want := w.now.Add(4 * time.Minute); len(d.Brake.Failing) != 1 || !d.Look.Equal(want) {
		t.Fatalf("%v fail until %v, want n3 until %v", d.Brake.Failing, d.Look, want)
	}
	w.now = d.Look
	if failing := w.decide().Brake.Failing; len(failing) > 0 {
		t.Errorf("%v still fail", failing)
	}
}

func TestPodsOfAMachineThatIsOffPassAnOpenBreaker(t *testing.T) {
	d := dead("node n1 off", "node n3 not-ready", "node n4 not-ready").decide()
	if wantAnswer(t, d, "data", ActionMove); d.Brake.State != BreakerOpen {
		t.Errorf("the breaker is %s", d.Brake.State)
	}
}

func TestLastDeadNodeOfAMassFailureWaitsAMinuteAndForNoTrial(t *testing.T) {
	for code, w := range map[Code]*world{CodeConfirmedInaccessible: dead(), CodePowerOff: hung()} {
		w.add("node n3 not-ready", "node n4 not-ready").decide()
		w.now = w.now.Add(20 * time.Second)
		d := w.add("node n3", "node n4").decide()
		wantAnswer(t, d, "data", ActionWait, CodeBreakerOpen)
		w.now = w.now.Add(time.Minute)
		if a, _ := answerTo(w.decide(), "data", "n1"); a.Primary().Code != code {
			t.Errorf("after a minute: %v, want %s", codes(a), code)
		}
	}
}

func TestForecastOfAMachineThatItsPlatformStops(t *testing.T) {
	for providerID, want := range map[string]string{"": "Blocked NoFence", "k3s://n1": "Blocked NoFence", "hcloud://1": "Moves MachineOff", "aws:///a/i-1": "Blocked NoFence", "vsphere://1": "Blocked NoFence"} {
		w := cluster("policy fence=none")
		w.nodes["n1"].Spec.ProviderID = providerID
		pod := w.forecast("n1")[0]
		if renderOutcome(pod.Stopped) != want || renderOutcome(pod.DeadNode) != "Blocked NoFence" {
			t.Errorf("%q: %+v, want %s if it is stopped", providerID, pod, want)
		}
		if namesValue := strings.Contains(pod.Stopped.Message, "failover.trustShutdownTaint"); namesValue != (strings.HasPrefix(providerID, "vsphere") || strings.HasPrefix(providerID, "aws")) {
			t.Errorf("%q: %s", providerID, pod.Stopped.Message)
		}
	}
}
