package replacer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// fixture has the node "dead" with a database that is to leave it, and with the only DNS pod. It fills the caches itself.
type fixture struct {
	*Controller
	t                              *testing.T
	events                         *record.FakeRecorder
	node                           *v1.Node
	namespace                      *v1.Namespace
	db, dns                        *v1.Pod
	pods                           map[string]*v1.Pod
	down, leaving                  []*v1.Pod
	massFailure, returned, deposed bool
	denial                         error
	requested                      []string
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{
		t: t, events: record.NewFakeRecorder(100), pods: map[string]*v1.Pod{},
		node: &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "dead"}}, namespace: &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "ns"}},
	}
	client := &fake.Clientset{}
	serial := make(chan struct{}, 1)
	client.AddReactor("delete", "pods", func(action clienttesting.Action) (bool, runtime.Object, error) {
		serial <- struct{}{}
		defer func() { <-serial }()
		return true, nil, f.delete(action.(clienttesting.DeleteAction))
	})
	var err error
	f.Controller, err = New(Config{
		Plan: func() plan.Plan {
			return plan.Plan{Nodes: map[string]plan.Node{"dead": {Down: f.down, Leaving: f.leaving}}, MassFailure: f.massFailure}
		},
		StillFailed: func(context.Context, string) (bool, error) { return !f.returned, nil },
		Needs: func(context.Context, []*v1.Pod) func(*v1.Pod) bool {
			return func(pod *v1.Pod) bool { return strings.HasPrefix(pod.Name, "dns") }
		},
		IsLeader: func() bool { return !f.deposed },
		Client:   client, Informers: kubecache.NewInformers(client), Recorder: f.events, Registry: metrics.NewKubeRegistry(), Clock: clocktesting.NewFakeClock(time.Now()),
	})
	f.must(err)
	core := f.cfg.Informers.Core().V1()
	spare := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "spare"}, Status: v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionTrue}}}}
	f.must(core.Nodes().Informer().GetStore().Replace([]any{f.node, spare}, ""))
	f.must(core.Namespaces().Informer().GetStore().Add(f.namespace))
	f.db, f.dns = f.add("db", "db", "dead", claim), f.add("dns", "dns", "dead")
	f.leaving = []*v1.Pod{f.db}
	return f
}

var claim = v1.Volume{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) add(name, owner, node string, volumes ...v1.Volume) *v1.Pod {
	f.pods[name] = &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", Name: name, UID: types.UID(name),
			OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", UID: types.UID(owner), Controller: new(true)}},
		},
		Spec:   v1.PodSpec{NodeName: node, Volumes: volumes, Tolerations: []v1.Toleration{{Key: v1.TaintNodeUnreachable, TolerationSeconds: new(int64(300))}}},
		Status: v1.PodStatus{Phase: v1.PodRunning},
	}
	f.must(f.cfg.Informers.Core().V1().Pods().Informer().GetStore().Add(f.pods[name]))
	return f.pods[name]
}

func (f *fixture) delete(action clienttesting.DeleteAction) error {
	pod, options := f.pods[action.GetName()], action.GetDeleteOptions()
	if options.GracePeriodSeconds != nil || options.Preconditions == nil || *options.Preconditions.UID != pod.UID {
		f.t.Errorf("%s was deleted with %v", pod.Name, options)
	}
	f.requested = append(f.requested, pod.Name)
	if f.denial == nil {
		pod.DeletionTimestamp = &metav1.Time{}
	}
	return f.denial
}

// run stops short of d, so that run(deadline) ends just before the first deletion.
func (f *fixture) run(d time.Duration) {
	for range d / interval {
		f.must(f.reconcile(f.t.Context()))
		f.cfg.Clock.Sleep(interval)
	}
}

func (f *fixture) removeDatabase() { f.leaving, f.db.DeletionTimestamp = nil, &metav1.Time{} }

func (f *fixture) mountHostPath(readOnly bool) {
	f.dns.Spec.Volumes = []v1.Volume{{Name: "host", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{}}}}
	f.dns.Spec.Containers = []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "host", ReadOnly: readOnly}}}}
}

const deadline = 10 * time.Second

func scope(value string) map[string]string { return map[string]string{volume.ScopeKey: value} }

func TestPodIsReplaced(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"the fence stands still":         func(*fixture) {},
		"the pod may not leave":          func(f *fixture) { f.down, f.leaving = f.leaving, nil },
		"no successor is admitted":       (*fixture).removeDatabase,
		"the successor lacks its volume": func(f *fixture) { f.removeDatabase(); f.add("db-2", "db", "spare", claim).Status.Phase = v1.PodPending },
		"opted in":                       func(f *fixture) { f.cfg.OptInOnly, f.namespace.Labels = true, scope("enabled") },
		"may write a hostPath twice": func(f *fixture) {
			f.mountHostPath(false)
			f.dns.Annotations = map[string]string{volume.AnnotationAllowUnsafe: "true"}
		},
		"reads a hostPath":               func(f *fixture) { f.mountHostPath(true) },
		"the other replica is not ready": func(f *fixture) { f.add("dns-2", "dns", "spare").Status.ContainerStatuses = []v1.ContainerStatus{{}} },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.run(deadline)
			change(f)
			f.run(time.Minute)
			if !slices.Equal(f.requested, []string{"dns"}) || len(f.events.Events) != 1 {
				t.Errorf("deleted %v with %d events, want dns with one", f.requested, len(f.events.Events))
			}
		})
	}
}

func TestPodIsSpared(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"the move is withdrawn":   func(f *fixture) { f.leaving = nil },
		"the successor runs":      func(f *fixture) { f.removeDatabase(); f.add("db-2", "db", "spare", claim) },
		"another replica runs":    func(f *fixture) { f.add("dns-2", "dns", "spare") },
		"mass failure":            func(f *fixture) { f.massFailure = true },
		"the node is back":        func(f *fixture) { f.returned = true },
		"no lease":                func(f *fixture) { f.deposed = true },
		"cordoned":                func(f *fixture) { f.node.Spec.Unschedulable = true },
		"paused":                  func(f *fixture) { f.node.Annotations = map[string]string{"ha-sidecar.io/paused": "true"} },
		"opted out":               func(f *fixture) { f.dns.Labels = scope("disabled") },
		"its namespace opted out": func(f *fixture) { f.namespace.Labels = scope("disabled") },
		"not opted in":            func(f *fixture) { f.cfg.OptInOnly = true },
		"of a StatefulSet":        func(f *fixture) { f.dns.OwnerReferences[0].Kind = "StatefulSet" },
		"writes a hostPath":       func(f *fixture) { f.mountHostPath(false) },
		"tolerates more":          func(f *fixture) { *f.dns.Spec.Tolerations[0].TolerationSeconds++ },
		"tolerates everything":    func(f *fixture) { f.dns.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}} },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.run(deadline)
			change(f)
			f.run(time.Minute)
			if len(f.requested) > 0 {
				t.Errorf("deleted %v", f.requested)
			}
		})
	}
}

func TestLikelyPodsGoFirstAndDenialsStarveNone(t *testing.T) {
	f := newFixture(t)
	f.denial = errors.New("the webhook does not answer")
	f.dns.Name, f.dns.Spec.Containers = "resolver", []v1.Container{{Name: "dns"}}
	f.pods["resolver"] = f.dns
	for i := range 7*podsPerRound - 1 {
		f.add(fmt.Sprint("app-", i), fmt.Sprint(i), "dead")
	}
	f.run(createdWithin + interval)
	if len(f.requested) != podsPerRound || !slices.Contains(f.requested, "resolver") {
		t.Errorf("the first round had %v", f.requested)
	}
	f.run(6 * interval)
	slices.Sort(f.requested)
	if tried := slices.Compact(f.requested); len(tried) != 7*podsPerRound || len(f.events.Events) != len(tried) {
		t.Errorf("tried %v with %d events", tried, len(f.events.Events))
	}
}

func TestReplacementOnTheDeadNodeIsReplacedUpToALimit(t *testing.T) {
	f := newFixture(t)
	f.run(deadline)
	for i := range 2 * podsPerReplicaSet {
		f.run(interval)
		f.add(fmt.Sprint("dns-", i), "dns", "dead")
	}
	if len(f.requested) != podsPerReplicaSet {
		t.Errorf("deleted %d pods, want %d", len(f.requested), podsPerReplicaSet)
	}
}

func TestBystanderIsReplacedOnlyAtADeadEnd(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*fixture)
		after  time.Duration
	}{
		"the fence stands still": {func(*fixture) {}, createdWithin},
		"no successor":           {(*fixture).removeDatabase, createdWithin},
		"the successor is slow":  {func(f *fixture) { f.removeDatabase(); f.add("db-2", "db", "spare", claim).Status.Phase = v1.PodPending }, startsWithin},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.add("web", "web", "dead")
			f.run(interval)
			c.change(f)
			if f.run(c.after - interval); slices.Contains(f.requested, "web") {
				t.Fatal("it was deleted early")
			}
			if f.run(interval); !slices.Contains(f.requested, "web") {
				t.Error("it was not deleted")
			}
		})
	}
}

func TestMoveBetweenTwoRoundsIsFollowed(t *testing.T) {
	f := newFixture(t)
	f.Note(f.cfg.Plan())
	f.removeDatabase()
	if f.run(deadline + interval); !slices.Equal(f.requested, []string{"dns"}) {
		t.Errorf("deleted %v", f.requested)
	}
}
