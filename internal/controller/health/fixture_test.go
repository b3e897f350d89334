package health

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	coordinationinformers "k8s.io/client-go/informers/coordination/v1"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var t0 = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// fakeDriver returns the sweep that the test has set.
type fakeDriver struct {
	mu      sync.Mutex
	sweep   volume.Sweep
	err     error
	asked   [][]volume.Handle
	starts  []time.Time
	latency time.Duration
	busy    int
	worst   int // most sweeps under way at one time
}

func (s *fakeDriver) Sweep(ctx context.Context, handles []volume.Handle) (volume.Sweep, error) {
	s.mu.Lock()
	s.asked = append(s.asked, handles)
	s.starts = append(s.starts, time.Now())
	s.busy++
	s.worst = max(s.worst, s.busy)
	latency := s.latency
	s.mu.Unlock()
	select {
	case <-time.After(latency):
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy--
	sweep := s.sweep
	sweep.Readings = slices.Clone(sweep.Readings)
	for i := range sweep.Readings {
		sweep.Readings[i].Started = time.Now()
		sweep.Readings[i].Source = volume.SourceController
	}
	return sweep, s.err
}

func (s *fakeDriver) reports(complete, abnormalOnly bool, readings ...volume.Reading) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sweep, s.err = volume.Sweep{Complete: complete, AbnormalOnly: abnormalOnly, Readings: readings}, nil
}

func (s *fakeDriver) fails(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
}

// fixture is a Monitor on a fake API server, in a synctest bubble.
type fixture struct {
	t        *testing.T
	ctx      context.Context
	client   *fakeapi.Server
	driver   *fakeDriver
	recorder *record.FakeRecorder
	registry metrics.KubeRegistry
	monitor  *Monitor
	renewals int
}

// withLeases follows the nodes with these timers.
func withLeases(timers nodestate.Config) func(*Config) {
	return func(c *Config) {
		timers.Client, timers.Clock = c.Client, clock.RealClock{}
		timers.Cache, timers.Nodes = nodestate.NewLeaseCache(c.LeaseInformer.GetIndexer()), c.Informers.Core().V1().Nodes().Lister()
		c.Leases = nodestate.NewLeases(timers)
	}
}

// run calls f while a Monitor runs on these objects.
func run(t *testing.T, change func(*Config), objects []runtime.Object, f func(*fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
		ctx, cancel := context.WithCancel(klog.NewContext(t.Context(), logger))
		r := &fixture{
			t: t, ctx: ctx, client: fakeapi.New(objects...), driver: &fakeDriver{},
			recorder: record.NewFakeRecorder(100), registry: metrics.NewKubeRegistry(),
		}
		factory := fakeapi.NewInformers(r.client)
		leaseInformer := coordinationinformers.NewLeaseInformer(r.client, v1.NamespaceNodeLease, 0, cache.Indexers{})
		cfg := Config{
			DriverName: driver, Sweeper: r.driver, Client: r.client, Informers: factory,
			LeaseInformer: leaseInformer, Recorder: r.recorder, Registry: r.registry,
		}
		withLeases(nodestate.Config{Grace: nodestate.DefaultGrace})(&cfg)
		if change != nil {
			change(&cfg)
		}
		var err error
		if r.monitor, err = New(cfg); err != nil {
			t.Fatal(err)
		}
		if r.monitor.Recovered("vol", "n1") || r.monitor.Verdicts() != nil {
			t.Error("something is known before Run")
		}
		factory.Start(ctx.Done())
		var wg sync.WaitGroup
		wg.Go(func() { leaseInformer.RunWithContext(ctx) })
		wg.Go(func() {
			if err := r.monitor.Run(ctx); err != nil {
				t.Errorf("Run: %v", err)
			}
		})
		synctest.Sleep(time.Second) // Caches are waited for by polling.
		f(r)
		cancel()
		wg.Wait()
		factory.Shutdown()
	})
}

// Verdicts on volume "vol", as wantVerdicts expects them.
const (
	unconfirmedOnN1 = "vol@n1 Inaccessible confirmed=false suspect=false"
	confirmedOnN1   = "vol@n1 Inaccessible confirmed=true suspect=false"
	suspectOnN1     = "vol@n1 Inaccessible confirmed=true suspect=true"
)

// volReading is the controller plugin's reading of volume "vol".
func volReading(kind volume.ConditionKind, reason string) volume.Reading {
	return volume.Reading{Key: volume.Key{Handle: "vol"}, Conditions: []volume.Condition{{Kind: kind, Reason: reason}}}
}

// sleep advances the time and waits until the monitor is idle.
func (r *fixture) sleep(d time.Duration) {
	synctest.Sleep(d)
}

// flush also fires the timers that are due at once.
func (r *fixture) flush() { r.sleep(time.Millisecond) }

// react adds a reactor while the monitor is running.
func (r *fixture) react(verb, resource string, reaction clienttesting.ReactionFunc) {
	r.client.Lock()
	defer r.client.Unlock()
	r.client.PrependReactor(verb, resource, reaction)
}

func (r *fixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// renew renews a node's Lease, by the node's own clock.
func (r *fixture) renew(node string) {
	r.t.Helper()
	r.renewals++
	lease := newLease(node, t0.Add(time.Duration(r.renewals)*time.Second))
	_, err := r.client.CoordinationV1().Leases(v1.NamespaceNodeLease).Update(r.ctx, lease, metav1.UpdateOptions{})
	r.must(err)
	synctest.Wait()
}

// setLease renews a Lease that names its duration, as a kubelet's does.
func (r *fixture) setLease(node string, renewed time.Time, seconds int32) {
	r.t.Helper()
	lease := newLease(node, renewed)
	lease.Spec.LeaseDurationSeconds = &seconds
	_, err := r.client.CoordinationV1().Leases(v1.NamespaceNodeLease).Update(r.ctx, lease, metav1.UpdateOptions{})
	r.must(err)
	synctest.Wait()
}

func (r *fixture) setPod(pod *v1.Pod) {
	r.t.Helper()
	_, err := r.client.CoreV1().Pods(pod.Namespace).UpdateStatus(r.ctx, pod, metav1.UpdateOptions{})
	r.must(err)
	synctest.Wait()
}

func (r *fixture) claim(pv string) *v1.PersistentVolumeClaim {
	return fakeapi.Get[v1.PersistentVolumeClaim](r.client, "default", "claim-"+pv)
}

// events drains the events so far.
func (r *fixture) events() []string {
	var list []string
	for len(r.recorder.Events) > 0 {
		list = append(list, <-r.recorder.Events)
	}
	return list
}

func (r *fixture) wantEvents(parts ...string) {
	r.t.Helper()
	if got := r.events(); !slices.EqualFunc(got, parts, strings.Contains) {
		r.t.Fatalf("events %q, want %q", got, parts)
	}
}

// verdicts renders the verdicts on one line each.
func (r *fixture) verdicts() []string {
	var list []string
	for _, v := range r.monitor.Verdicts() {
		list = append(list, fmt.Sprintf("%s@%s %s confirmed=%v suspect=%v", v.Key.Handle, v.Key.Node, v.State, v.Confirmed, v.Suspect()))
	}
	return list
}

func (r *fixture) wantVerdicts(want ...string) {
	r.t.Helper()
	if got := r.verdicts(); !slices.Equal(got, want) {
		r.t.Fatalf("verdicts %q, want %q", got, want)
	}
}

func (r *fixture) wantMetric(want string) {
	r.t.Helper()
	name, _, _ := strings.Cut(want, " ")
	name, _, _ = strings.Cut(name, "{")
	families, err := r.registry.Gather()
	r.must(err)
	var text strings.Builder
	for _, family := range families {
		if family.GetName() == name {
			for _, m := range family.GetMetric() {
				labels := []string{}
				for _, l := range m.GetLabel() {
					labels = append(labels, l.GetName()+"="+l.GetValue())
				}
				fmt.Fprintf(&text, "%s{%s} %v\n", name, strings.Join(labels, ","), m.GetCounter().GetValue()+m.GetGauge().GetValue())
			}
		}
	}
	if !strings.Contains(text.String(), want+"\n") {
		r.t.Fatalf("metrics:\n%swant %s", text.String(), want)
	}
}

func newLease(node string, renewed time.Time) *coordinationv1.Lease {
	return &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Namespace: v1.NamespaceNodeLease, Name: node},
		Spec:       coordinationv1.LeaseSpec{RenewTime: new(metav1.NewMicroTime(renewed))},
	}
}

func newVA(pv, node string) *storagev1.VolumeAttachment {
	return &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: "va-" + pv + "-" + node},
		Spec: storagev1.VolumeAttachmentSpec{
			Attacher: driver, NodeName: node,
			Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new(pv)},
		},
		Status: storagev1.VolumeAttachmentStatus{Attached: true},
	}
}

// baseObjects are volume "vol" of PersistentVolume "pv", used by pod "p" on node n1.
func baseObjects(more ...runtime.Object) []runtime.Object {
	pod := newPod("p", "n1", "pv")
	pod.Status.VolumeStatuses = nil
	return append([]runtime.Object{newPV("pv", "vol"), newClaim("pv"), pod, newVA("pv", "n1"), newLease("n1", t0), newCSINode("n1")}, more...)
}

// waitIntervals waits for n sweeps while n1 renews its Lease.
func (r *fixture) waitIntervals(n int) {
	for range n {
		for range 3 {
			r.renew("n1")
			time.Sleep(DefaultInterval * 11 / 30)
		}
	}
	synctest.Wait()
}

func (r *fixture) counted(name string) (sum float64) {
	families, err := r.registry.Gather()
	r.must(err)
	for _, family := range families {
		if family.GetName() == name {
			for _, m := range family.GetMetric() {
				sum += m.GetCounter().GetValue()
			}
		}
	}
	return sum
}

func (r *fixture) patches() int {
	n := 0
	for _, a := range r.client.Actions() {
		if a.Matches("patch", "persistentvolumeclaims/status") || a.GetVerb() == "patch" && a.GetSubresource() == "status" {
			n++
		}
	}
	return n
}

// waitRenewing lets time pass in which the kubelet renews its Lease.
func (r *fixture) waitRenewing(d time.Duration) {
	for ; d > 0; d -= 10 * time.Second {
		r.renew("n1")
		time.Sleep(min(d, 10*time.Second))
	}
	r.flush()
}

const driver = "sim.example.com"

// A volume, its claim and a pod that uses it, all bound to one another.

func newPV(name string, handle volume.Handle) *v1.PersistentVolume {
	return &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("uid-" + name)},
		Spec: v1.PersistentVolumeSpec{
			AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
			ClaimRef:    &v1.ObjectReference{Namespace: "default", Name: "claim-" + name, UID: types.UID("uid-claim-" + name)},
			PersistentVolumeSource: v1.PersistentVolumeSource{
				CSI: &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: string(handle)},
			},
		},
		Status: v1.PersistentVolumeStatus{Phase: v1.VolumeBound},
	}
}

func newClaim(pv string) *v1.PersistentVolumeClaim {
	return &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "claim-" + pv, UID: types.UID("uid-claim-" + pv)},
		Spec:       v1.PersistentVolumeClaimSpec{VolumeName: pv},
		Status:     v1.PersistentVolumeClaimStatus{Phase: v1.ClaimBound},
	}
}

func newPod(name, node, pv string, conditions ...v1.VolumeHealthCondition) *v1.Pod {
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID("uid-" + name)},
		Spec: v1.PodSpec{
			NodeName: node,
			Volumes: []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{
				PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "claim-" + pv},
			}}},
		},
		Status: v1.PodStatus{
			Phase:          v1.PodRunning,
			VolumeStatuses: []v1.PodVolumeStatus{podhealth.Entry("data", time.Time{}, conditions...)},
		},
	}
}

var pathsLost = v1.VolumeHealthCondition{Status: v1.VolumeHealthInaccessible, Reason: "PathsLost", Message: "no path"}

func newCSINode(name string, conditions ...storagev1.StorageHealthCondition) *storagev1.CSINode {
	node := &storagev1.CSINode{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: driver, NodeID: name}}},
	}
	if len(conditions) > 0 {
		node.Status.StorageHealth = []storagev1.StorageHealth{
			{Name: "other.example.com", HealthConditions: []storagev1.StorageHealthCondition{{Status: storagev1.StorageUnreachable, Reason: "NotOurs"}}},
			{Name: driver, HealthConditions: conditions},
		}
	}
	return node
}

func nodeWith(name string, ready v1.ConditionStatus) *v1.Node {
	return &v1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Status:     v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: ready}}},
	}
}
