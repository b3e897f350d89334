package dependency

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func aNode(name string, ready v1.ConditionStatus, roles ...string) runtime.Object {
	node := &v1.Node{ObjectMeta: meta("", name)}
	node.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: ready}}
	node.Labels = map[string]string{}
	for _, role := range roles {
		node.Labels["node-role.kubernetes.io/"+role] = ""
	}
	return node
}

func TestNoMoveIsForecastOffANodeThatTheControlPlaneWouldNotSurvive(t *testing.T) {
	const server, etcd = "control-plane", "etcd"
	up := func(name string, roles ...string) runtime.Object { return aNode(name, v1.ConditionTrue, roles...) }
	down := func(name string, roles ...string) runtime.Object { return aNode(name, v1.ConditionUnknown, roles...) }

	for name, c := range map[string]struct {
		nodes objects
		moves bool
	}{
		"a worker":                         {objects{up("n1"), up("n2", server)}, true},
		"the only one":                     {objects{up("n1", server), up("n2")}, false},
		"one of two":                       {objects{up("n1", server), up("n2", server)}, false},
		"one of three":                     {objects{up("n1", server), up("n2", server), up("n3", server)}, true},
		"one of three, and another down":   {objects{up("n1", server), up("n2", server), down("n3", server)}, false},
		"one of five, and another down":    {objects{up("n1", server), up("n2", server), up("n3", server), up("n4", server), down("n5", server)}, true},
		"one of two, with etcd elsewhere":  {objects{up("n1", server), up("n2", server), up("n3", etcd)}, true},
		"the last API server that works":   {objects{up("n1", server), down("n2", server), up("n3", etcd)}, false},
		"the only member of etcd":          {objects{up("n1", etcd), up("n2", server), up("n3", server)}, false},
		"one whose kubelet alone has died": {objects{down("n1", server), up("n2")}, true},
	} {
		t.Run(name, func(t *testing.T) {
			fenced := status.Outcome{Result: status.Moves, Way: status.Fence}
			pods := []status.Pod{{Namespace: "kube-system", Name: "db-n1", Node: "n1", LostPath: fenced, DeadNode: fenced, Stopped: fenced, PowerLoss: fenced}}
			move.Qualify(pods, New(withDatabase(t, driver, c.nodes...)).Check(t.Context()).Caveats)

			for scenario, o := range move.OutcomesOf(&pods[0]) {
				want := c.moves || move.Scenario(scenario) == move.LostPath
				if o.Protected() != want || (o.Reason == string(move.DependencyOnOneNode)) == want {
					t.Errorf("scenario %d has the outcome %+v", scenario, *o)
				}
			}
		})
	}
}
