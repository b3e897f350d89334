package survey

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr"
	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/failover"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/internal/report/dependency"
	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestMain(m *testing.M) {
	// The second handler throttles by the real time, and would sleep for years on synctest's clock.
	utilruntime.ErrorHandlers = utilruntime.ErrorHandlers[:1]
	goleak.VerifyTestMain(m)
}

const (
	driver    = "d.example.com"
	namespace = "ns"
)

// fixture is a surveyor over the real failover controller. Its cluster has the nodes n0 to n2, and pod db-0 on n0.
type fixture struct {
	t        testing.TB
	api      *fakeapi.Server
	cfg      Config
	policy   plan.Policy
	verdicts []volume.Verdict
	fences   []volume.FenceOffer
	// wrap, if set, changes what the surveyor sees of failover.
	wrap     func(Failover) Failover
	surveyor *Surveyor
	stop     func()
}

// VerdictsAndFailedNodes and the methods after it implement failover.Health.
func (f *fixture) VerdictsAndFailedNodes() (_ []volume.Verdict, failed []string) {
	for _, v := range f.verdicts {
		if v.Source == volume.SourceNode && v.FailsFromNode() {
			failed = append(failed, v.Key.Node)
		}
	}
	return f.verdicts, failed
}

func (f *fixture) offers([]string) []volume.FenceOffer { return f.fences }
func (f *fixture) Overdue() []string                   { return nil }
func (f *fixture) Evidence() volume.NodeEvidence       { return volume.NodeEvidence{} }
func (f *fixture) Unmonitored(string) string           { return "" }
func (f *fixture) Changed() <-chan struct{}            { return nil }

func newFixture(t testing.TB) *fixture {
	f := &fixture{t: t, policy: plan.DefaultPolicy(), api: fakeapi.New(
		&storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: driver}}, &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}},
	)}
	f.policy.Mode, f.policy.HoldOff = plan.ModeEnforce, 0
	f.fences = []volume.FenceOffer{{Name: "detach", Scope: volume.ScopeVolume}}
	f.cfg = Config{
		Drivers: volume.OneDriver(driver), Registry: metrics.NewKubeRegistry(), Clock: clock.RealClock{},
		Operations: func() []move.Progress { return nil }, Unmonitored: func(string) string { return "" }, Problems: func() []status.Problem { return nil },
		Caveats: zero[[]move.Check], ProcessCaveats: zero[[]move.Check], FenceWaits: zero[[]status.Wait], Holds: zero[[]status.Wait], MovedLastHour: zero[int],
		Dependencies:        func(context.Context) dependency.Result { return dependency.Result{} },
		Outages:             func() outage.Snapshot { return outage.Snapshot{} },
		Subjects:            func() func(string) move.Subject { return subjectOf },
		LowerOrdinalStopped: func(*v1.Pod) string { return "" },
	}
	for i := range 3 {
		f.addNode(fmt.Sprint("n", i))
	}
	f.addPod("db-0", "n0", nil)
	return f
}

func zero[T any]() (value T) { return value }

func subjectOf(node string) move.Subject { return move.Subject{Node: node} }

func run(t *testing.T, name string, test func(*testing.T, *fixture)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, newFixture(t)) }) })
}

func (f *fixture) addNode(name string) {
	f.api.Add(&v1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{v1.LabelHostname: name}},
		Status: v1.NodeStatus{
			Conditions:  []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionTrue}},
			Allocatable: v1.ResourceList{v1.ResourcePods: resource.MustParse("110"), v1.ResourceCPU: resource.MustParse("16")},
		},
	}, &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: driver}}}})
}

// addPod adds a pod of a StatefulSet. Its claim, its volume and their attachment have the pod's name.
func (f *fixture) addPod(name, node string, edit func(*v1.Pod, *v1.PersistentVolume)) {
	set, _, _ := strings.Cut(name, "-")
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: name, Labels: map[string]string{"app": set},
			OwnerReferences: []metav1.OwnerReference{{Kind: "StatefulSet", Name: set, UID: types.UID(set), Controller: new(true)}},
		},
		Spec: v1.PodSpec{
			NodeName: node,
			Volumes:  []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: name}}}},
			Containers: []v1.Container{{
				VolumeMounts: []v1.VolumeMount{{Name: "data"}}, Resources: v1.ResourceRequirements{Requests: v1.ResourceList{v1.ResourceCPU: resource.MustParse("1")}},
			}},
		},
		Status: v1.PodStatus{Phase: v1.PodRunning, ContainerStatuses: []v1.ContainerStatus{{Ready: true}}},
	}
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.PersistentVolumeSpec{
		AccessModes:            []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
		ClaimRef:               &v1.ObjectReference{Namespace: namespace, Name: name, UID: types.UID(name)},
		PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: name}},
	}}
	if edit != nil {
		edit(pod, pv)
	}
	f.api.Add([]runtime.Object{
		pod, pv,
		&v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: name, UID: types.UID(name)}, Spec: v1.PersistentVolumeClaimSpec{VolumeName: name}},
		&storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: storagev1.VolumeAttachmentSpec{
			Attacher: pv.Spec.CSI.Driver, NodeName: node, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &name},
		}},
	}...)
}

func optOut(pod *v1.Pod, _ *v1.PersistentVolume) { pod.Labels[volume.ScopeKey] = "disabled" }

func ofOtherDriver(_ *v1.Pod, pv *v1.PersistentVolume) { pv.Spec.CSI.Driver = "other.example.com" }

// build creates the controllers, and returns the function that runs them.
func (f *fixture) build(newInformers func(kubernetes.Interface) informers.SharedInformerFactory) (start func()) {
	cfg := f.cfg
	cfg.Informers = newInformers(f.api)
	f.policy.Drivers = cfg.Drivers
	decider := must(failover.New(failover.Config{Policy: f.policy, Health: f, Leases: f, Fences: f.offers, Informers: cfg.Informers, Failing: make(chan string)}))
	if cfg.Failover = decider; f.wrap != nil {
		cfg.Failover = f.wrap(decider)
	}
	f.surveyor = must(New(cfg))
	return func() {
		ctx, cancel := context.WithCancel(klog.NewContext(f.t.Context(), logr.Discard()))
		cfg.Informers.Start(ctx.Done())
		var wg sync.WaitGroup
		for _, run := range []func(context.Context) error{decider.Run, f.surveyor.Run} {
			wg.Go(func() {
				if err := run(ctx); err != nil {
					f.t.Error(err)
				}
			})
		}
		f.stop = sync.OnceFunc(func() { cancel(); wg.Wait(); cfg.Informers.Shutdown() })
		f.t.Cleanup(f.stop)
	}
}

// start runs the controllers until the first survey has begun.
func (f *fixture) start() {
	f.build(fakeapi.NewInformers)()
	advance(retryInterval)
}

func advance(d time.Duration) {
	synctest.Sleep(d)
}

func (f *fixture) report(q Query) status.Report {
	f.t.Helper()
	synctest.Wait()
	r, err := f.surveyor.Report(f.t.Context(), q)
	if err != nil {
		f.t.Fatal(err)
	}
	return r
}

// want compares what render makes of each item.
func want[T any](t *testing.T, items []T, render func(T) string, lines ...string) {
	t.Helper()
	var got []string
	for _, item := range items {
		got = append(got, strings.Join(strings.Fields(render(item)), " "))
	}
	if diff := cmp.Diff(lines, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func nameOf(p status.Pod) string { return p.Name }

func lostPath(p status.Pod) string { return fmt.Sprint(p.LostPath.Result, " ", p.LostPath.Reason) }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
