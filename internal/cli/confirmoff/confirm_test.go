package confirmoff

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"

	controller "github.com/ha-sidecar/ha-sidecar/internal/controller/confirmation"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func silentNode() *fakeapi.Server {
	return fakeapi.New(
		&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}, Status: v1.NodeStatus{
			NodeInfo: v1.NodeSystemInfo{BootID: "a"}, Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionUnknown}},
		}},
		&coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: v1.NamespaceNodeLease, Name: "n1"}},
		&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db", Labels: map[string]string{volume.ScopeKey: "disabled"}}, Spec: v1.PodSpec{NodeName: "n1"}})
}

func confirm(t *testing.T, api *fakeapi.Server, answer string, dryRun bool) (string, error) {
	var out strings.Builder
	c := confirmation{api, "n1", &out, clock.RealClock{}, dryRun, func(ctx context.Context) error { return awaitName(ctx, strings.NewReader(answer), "n1") }}
	err := c.run(t.Context())
	return out.String(), err
}

func nodeOf(api *fakeapi.Server) *v1.Node { return fakeapi.Get[v1.Node](api, "", "n1") }

func boot(api *fakeapi.Server) {
	fakeapi.Edit(api, "", "n1", func(n *v1.Node) { n.Status.NodeInfo.BootID = "b" })
}

func report(api *fakeapi.Server) {
	fakeapi.Edit(api, "", "n1", func(n *v1.Node) { n.Status.Conditions[0].Status = v1.ConditionFalse })
}

func renewWithSlowClock(api *fakeapi.Server) {
	fakeapi.Edit(api, v1.NamespaceNodeLease, "n1", func(l *coordinationv1.Lease) { l.Spec.RenewTime = &metav1.MicroTime{Time: time.Now().Add(-time.Hour)} })
}

func TestNodeThatRespondsIsRefused(t *testing.T) {
	for name, respond := range map[string]func(*fakeapi.Server){"boot": boot, "report": report, "Lease": renewWithSlowClock} {
		synctest.Test(t, func(t *testing.T) {
			api := silentNode()
			time.AfterFunc(17*time.Second, func() { respond(api) })
			if _, err := confirm(t, api, "n1\n", false); !errors.Is(err, errResponds) || nodestate.HasOutOfService(nodeOf(api)) {
				t.Errorf("%s: %v, with taints %v", name, err, nodeOf(api).Spec.Taints)
			}
		})
	}
}

func TestDryRunAndOtherAnswersChangeNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for answer, dryRun := range map[string]bool{"": false, "n2\n": false, "n1\n": true} {
			api := silentNode()
			out, err := confirm(t, api, answer, dryRun)
			if (err == nil) != dryRun || nodestate.HasOutOfService(nodeOf(api)) || !strings.Contains(out, "opted out") || !strings.Contains(out, "no controller") {
				t.Errorf("%q: %v\n%s", answer, err, out)
			}
		}
	})
}

func TestConfirmationEndsWhenTheMachineRuns(t *testing.T) {
	for event, start := range map[string]func(*fakeapi.Server){controller.EventEnded: boot, controller.EventWrong: report} {
		synctest.Test(t, func(t *testing.T) {
			api, recorder := silentNode(), record.NewFakeRecorder(2)
			informers := fakeapi.NewInformers(api)
			go controller.New(api, informers.Core().V1().Nodes(), recorder, clock.RealClock{}).Run(t.Context())
			informers.Start(t.Context().Done())
			t.Cleanup(informers.Shutdown)
			_, err := confirm(t, api, "n1\n", false)
			synctest.Wait()
			confirmed := nodeOf(api)
			if err != nil || nodestate.Reported(confirmed).Off == "" || nodestate.HasFenceTaint(confirmed) {
				t.Fatalf("%v, with taints %v", err, confirmed.Spec.Taints)
			}
			start(api)
			if got := <-recorder.Events; !strings.Contains(got, event) || nodestate.HasOutOfService(nodeOf(api)) {
				t.Errorf("event %q, with taints %v", got, nodeOf(api).Spec.Taints)
			}
			confirmed.Status = nodeOf(api).Status
			if nodestate.Reported(confirmed).Off != "" {
				t.Error("the taint counts until it is removed")
			}
		})
	}
}
