package powerfence

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// overdueNodes are Heartbeats for a controller that does not run.
type overdueNodes struct {
	Heartbeats
	names []string
}

func (o overdueNodes) Overdue() []string { return o.names }

func writeTemp(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "power.yaml")
	check(os.WriteFile(path, []byte(content), 0o600))
	return path
}

type idlePlanner struct{}

func (idlePlanner) Plan() plan.Plan { return plan.Plan{} }

func (idlePlanner) NodesWithOrder(plan.MachineOrder) []string { return nil }

// newConfig is for a controller whose caches the test fills.
func newConfig(t *testing.T, overdue ...string) Config {
	t.Helper()
	api := fakeapi.New()
	return Config{
		File: writeTemp(t, oneDevice), Namespace: namespace, Planner: idlePlanner{}, Heartbeats: overdueNodes{names: overdue}, IsLeader: func() bool { return true },
		Client: api, Informers: kubecache.NewInformers(api), LeaseInformer: must(kubecache.NewLeaseInformer(api)), Recorder: &record.FakeRecorder{}, Subject: &v1.ObjectReference{},
	}
}

func TestNewRefusesABadConfig(t *testing.T) {
	for want, edit := range map[string]func(*Config){
		"are required": func(c *Config) { c.Planner = nil },
		"line 1":       func(c *Config) { c.File = writeTemp(t, "devices: none") },
	} {
		cfg := newConfig(t)
		edit(&cfg)
		if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
}

// n0 has failed, in a cluster of six nodes. If it is up, the obstacles are those that it would meet.
func TestObstacles(t *testing.T) {
	notReady := func(nodes ...*v1.Node) {
		for _, node := range nodes {
			node.Status.Conditions = ready(v1.ConditionFalse)
		}
	}
	role := func(role string, nodes ...*v1.Node) {
		for _, node := range nodes {
			node.Labels = map[string]string{"node-role.kubernetes.io/" + role: ""}
		}
	}
	taint := func(node *v1.Node) {
		node.Spec.Taints = []v1.Taint{{Key: v1.TaintNodeOutOfService, Value: volume.PowerTaintValue(node.Status.NodeInfo.BootID)}}
	}
	const controlPlane = "control-plane node"
	for name, tc := range map[string]struct {
		edit    func(n []*v1.Node)
		overdue []string
		stopped bool
		up      bool
		// silent has the nodes whose devices did not answer.
		silent []string
		want   string
	}{
		"none":           {},
		"deleted":        {edit: func(n []*v1.Node) { n[0].Name = "other" }, want: "was deleted"},
		"stopped":        {stopped: true, want: "delete ConfigMap ns/" + StopConfigMap},
		"by a user":      {stopped: true, want: "If no user has stopped it"},
		"no device":      {edit: func(n []*v1.Node) { n[0].Spec.ProviderID = "other://n0" }, want: "no entry"},
		"shared device":  {edit: func(n []*v1.Node) { n[5].Spec.ProviderID = "test://N0" }, want: "same power device as node n5"},
		"no boot ID":     {edit: func(n []*v1.Node) { n[0].Status.NodeInfo.BootID = "" }, want: "no boot ID"},
		"bad boot ID":    {edit: func(n []*v1.Node) { n[0].Status.NodeInfo.BootID = "a b" }, want: "no boot ID"},
		"read as off":    {edit: func(n []*v1.Node) { n[0].Annotations = map[string]string{AnnotationReadsOff: ""} }, want: "read it as off"},
		"another is off": {edit: func(n []*v1.Node) { taint(n[1]) }, overdue: []string{"n1"}},
		"another renews": {edit: func(n []*v1.Node) { taint(n[1]) }, want: "n1 was switched off and renews its Lease"},

		"one of three of the control plane": {edit: func(n []*v1.Node) { role("control-plane", n[:3]...) }},
		"one of two":                        {edit: func(n []*v1.Node) { role("control-plane", n[:2]...) }, want: controlPlane},
		"the only etcd member":              {edit: func(n []*v1.Node) { role("etcd", n[0]) }, want: controlPlane},
		"the second of three":               {edit: func(n []*v1.Node) { role("master", n[:3]...) }, overdue: []string{"n2"}, want: controlPlane},
		"a worker beside a control plane":   {edit: func(n []*v1.Node) { role("control-plane", n[1]); notReady(n[1]) }},

		"up":                         {up: true, overdue: []string{"n1"}, silent: []string{"n1"}},
		"up, without a device":       {up: true, edit: func(n []*v1.Node) { n[0].Spec.ProviderID = "" }, want: "no entry"},
		"up, with a silent device":   {up: true, silent: []string{"n0"}, want: "did not answer"},
		"down, with a silent device": {silent: []string{"n0"}},
	} {
		t.Run(name, func(t *testing.T) {
			condition := v1.ConditionTrue
			if !tc.up {
				condition, tc.overdue = v1.ConditionUnknown, append([]string{"n0"}, tc.overdue...)
			}
			cfg := newConfig(t, tc.overdue...)
			c := must(New(cfg))
			c.stopped.Store(tc.stopped)
			for _, node := range tc.silent {
				c.findings.set(node, finding{state: deviceUnreachable})
			}
			var nodes []*v1.Node
			for i := range 6 {
				nodes = append(nodes, newNode(fmt.Sprint("n", i)))
			}
			if nodes[0].Status.Conditions = ready(condition); tc.edit != nil {
				tc.edit(nodes)
			}
			for _, node := range nodes {
				check(cfg.Informers.Core().V1().Nodes().Informer().GetIndexer().Add(node))
				check(cfg.LeaseInformer.GetIndexer().Add(&coordinationv1.Lease{
					ObjectMeta: metav1.ObjectMeta{Namespace: v1.NamespaceNodeLease, Name: node.Name}, Spec: coordinationv1.LeaseSpec{RenewTime: new(metav1.NowMicro())},
				}))
			}
			obstacles, _ := c.Obstacles([]string{"n0"})
			if got, found := obstacles["n0"]; found != (tc.want != "") || !strings.Contains(got, tc.want) {
				t.Errorf("obstacle %q, want %q", got, tc.want)
			}
		})
	}
}

// eagerPlanner wants n0 switched off.
type eagerPlanner struct{ idlePlanner }

func (eagerPlanner) NodesWithOrder(plan.MachineOrder) []string { return []string{"n0"} }

// A new leader knows how many nodes fail only once it has seen their Leases become overdue.
func TestNodeIsWantedOnlyOnceItsLeaseIsOverdue(t *testing.T) {
	for _, overdue := range [][]string{nil, {"n0"}} {
		cfg := newConfig(t, overdue...)
		cfg.Planner = eagerPlanner{}
		node := newNode("n0")
		node.Status.Conditions = ready(v1.ConditionUnknown)

		wanted := must(New(cfg)).isWanted(nodestate.NodeWithLease{Node: node, RenewTime: time.Now()}, false)
		if wanted != (len(overdue) > 0) {
			t.Errorf("with %v overdue, n0 is wanted: %t", overdue, wanted)
		}
	}
}
