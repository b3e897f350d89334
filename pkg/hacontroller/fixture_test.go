package hacontroller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	driver = "d.example.com"
	node1  = "n1"
)

var (
	podsGVR  = v1.SchemeGroupVersion.WithResource("pods")
	nodesGVR = v1.SchemeGroupVersion.WithResource("nodes")
	vasGVR   = storagev1.SchemeGroupVersion.WithResource("volumeattachments")
)

// cluster adds graceful deletion and evictions to the fake API server. It logs each write and each
// event as one line.
type cluster struct {
	record.EventRecorder // only Eventf is used

	t      *testing.T
	client *fakeapi.Server

	mu     sync.Mutex
	writes []string
	events []string
	// before is called ahead of every write; an error keeps it from happening.
	before func(line string) error
	// after is called once a write has happened; an error loses its answer.
	after func(line string) error
	// budgets are answers to evictions, by pod name.
	budgets map[string]error
	// deletionDenial is the answer to graceful deletions, which are logged as "stop".
	deletionDenial error
	// gone is called after an object has been removed for good.
	gone func(obj runtime.Object)

	// opts are passed to every controller that start runs.
	opts []Option
	// hac is the controller that was started last, and failing its channel.
	hac     *HAController
	failing chan string
	stop    func()
}

func newCluster(t *testing.T, objs ...runtime.Object) *cluster {
	w := &cluster{t: t, client: fakeapi.New(objs...), budgets: map[string]error{}}
	patchLine := func(obj runtime.Object) string {
		resource := "nodes"
		switch obj.(type) {
		case *v1.Pod:
			resource = "pods/status"
		case *storagev1.VolumeAttachment:
			resource = "volumeattachments"
		case *v1.PersistentVolume:
			resource = "persistentvolumes"
		}
		return "patch " + resource + " " + obj.(object).GetName()
	}
	w.client.Admit = func(_, obj fakeapi.Object) error { return w.begin(patchLine(obj)) }
	server := w.client.ReactionChain[0]
	w.client.PrependReactor("patch", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
		_, obj, err := server.React(action)
		if err == nil {
			err = w.end(patchLine(obj))
		}
		return true, obj, err
	})
	w.client.PrependReactor("delete", "*", w.delete)
	w.client.PrependReactor("create", "pods/eviction", w.evict)
	return w
}

func (w *cluster) editNode(edit func(*v1.Node)) { fakeapi.Edit(w.client, "", node1, edit) }

// failWrites fails the writes that begin with prefix.
func (w *cluster) failWrites(prefix string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.before = func(line string) error {
		if strings.HasPrefix(line, prefix) {
			return err
		}
		return nil
	}
}

func (w *cluster) begin(line string) error {
	w.mu.Lock()
	before := w.before
	w.mu.Unlock()
	if before != nil {
		if err := before(line); err != nil {
			return err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writes = append(w.writes, line)
	return nil
}

func (w *cluster) end(line string) error {
	w.mu.Lock()
	after := w.after
	w.mu.Unlock()
	if after != nil {
		return after(line)
	}
	return nil
}

// target returns the object of a deletion or an eviction, which must have a UID precondition.
func (w *cluster) target(a clienttesting.Action, name string, p *metav1.Preconditions) (object, error) {
	obj, err := w.client.Tracker().Get(a.GetResource(), a.GetNamespace(), name)
	switch {
	case err != nil:
		return nil, err
	case p == nil || p.UID == nil:
		return nil, fmt.Errorf("deleting %s without a UID precondition", name)
	case *p.UID != obj.(object).GetUID():
		return nil, apierrors.NewConflict(a.GetResource().GroupResource(), name, errors.New("the UID differs"))
	case p.ResourceVersion != nil && *p.ResourceVersion != obj.(object).GetResourceVersion():
		return nil, apierrors.NewConflict(a.GetResource().GroupResource(), name, errors.New("the version differs"))
	}
	return obj.(object), nil
}

func (w *cluster) delete(action clienttesting.Action) (bool, runtime.Object, error) {
	d := action.(clienttesting.DeleteActionImpl)
	obj, err := w.target(d, d.Name, d.DeleteOptions.Preconditions)
	if err != nil {
		return true, nil, err
	}
	line := fmt.Sprintf("delete %s %s %s", d.Resource.Resource, d.Name, obj.GetUID())
	grace := ptr.Deref(d.DeleteOptions.GracePeriodSeconds, 0)
	if grace > 0 {
		line = fmt.Sprintf("stop %s %s grace=%d", d.Name, obj.GetUID(), grace)
		w.mu.Lock()
		denial := w.deletionDenial
		w.mu.Unlock()
		if denial != nil || len(d.DeleteOptions.DryRun) > 0 {
			return true, nil, denial
		}
	}
	if err := w.begin(line); err != nil {
		return true, nil, err
	}
	switch {
	case len(obj.GetFinalizers()) == 0 && grace == 0:
		w.remove(d.Resource, d.Namespace, d.Name)
	case d.Resource == podsGVR:
		w.terminate(obj, d.DeleteOptions.GracePeriodSeconds)
	default:
		fakeapi.Delete[storagev1.VolumeAttachment](w.client, "", d.Name)
	}
	return true, nil, w.end(line)
}

func (w *cluster) terminate(pod object, grace *int64) {
	fakeapi.Edit(w.client, pod.GetNamespace(), pod.GetName(), func(p *v1.Pod) {
		p.DeletionTimestamp, p.DeletionGracePeriodSeconds = new(metav1.Now()), grace
	})
}

func (w *cluster) evict(action clienttesting.Action) (bool, runtime.Object, error) {
	e := action.(clienttesting.CreateActionImpl).Object.(*policyv1.Eviction)
	opts := e.DeleteOptions
	pod, err := w.target(action, e.Name, opts.Preconditions)
	if err != nil {
		return true, nil, err
	}
	if ptr.Deref(opts.GracePeriodSeconds, 0) < 1 {
		return true, nil, fmt.Errorf("evicting %s without a grace period", e.Name)
	}
	w.mu.Lock()
	refusal := w.budgets[e.Name]
	w.mu.Unlock()
	if refusal != nil || len(opts.DryRun) > 0 {
		return true, nil, refusal
	}
	line := fmt.Sprintf("evict %s %s grace=%d", e.Name, pod.GetUID(), *opts.GracePeriodSeconds)
	if err := w.begin(line); err != nil {
		return true, nil, err
	}
	w.terminate(pod, opts.GracePeriodSeconds)
	return true, nil, w.end(line)
}

// remove deletes an object regardless of its grace period and finalizers.
func (w *cluster) remove(gvr schema.GroupVersionResource, ns, name string) {
	w.t.Helper()
	obj, _ := w.client.Tracker().Get(gvr, ns, name)
	if err := w.client.Tracker().Delete(gvr, ns, name); err != nil {
		w.t.Error(err)
	} else if w.gone != nil {
		w.gone(obj)
	}
}

func (w *cluster) log() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.writes)
}

// writeCount counts the writes that begin with prefix.
func (w *cluster) writeCount(prefix string) int { return countPrefix(w.log(), prefix) }

func (w *cluster) uid(gvr schema.GroupVersionResource, ns, name string) types.UID {
	obj, err := w.client.Tracker().Get(gvr, ns, name)
	if err != nil {
		return ""
	}
	m, _ := meta.Accessor(obj)
	return m.GetUID()
}

func (w *cluster) node() *v1.Node { return fakeapi.Get[v1.Node](w.client, "", node1) }

func (w *cluster) Eventf(obj runtime.Object, _, reason, format string, args ...any) {
	name := ""
	if m, err := meta.Accessor(obj); err == nil {
		name = m.GetName()
	} else if ref, ok := obj.(*v1.ObjectReference); ok {
		name = ref.Name
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.events = append(w.events, reason+" "+name+" "+fmt.Sprintf(format, args...))
}

// eventCount counts the events that begin with prefix.
func (w *cluster) eventCount(prefix string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return countPrefix(w.events, prefix)
}

func countPrefix(lines []string, prefix string) (n int) {
	for _, line := range lines {
		if strings.HasPrefix(line, prefix) {
			n++
		}
	}
	return n
}

// wantEvents checks that n events begin with each prefix.
func (w *cluster) wantEvents(n int, prefixes ...string) {
	w.t.Helper()
	w.wantCount(&w.events, n, prefixes)
}

// wantWrites checks that n writes begin with each prefix.
func (w *cluster) wantWrites(n int, prefixes ...string) {
	w.t.Helper()
	w.wantCount(&w.writes, n, prefixes)
}

func (w *cluster) wantCount(lines *[]string, want int, prefixes []string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, prefix := range prefixes {
		if got := countPrefix(*lines, prefix); got != want {
			w.t.Errorf("%q occurs %d times, want %d: %q", prefix, got, want, *lines)
		}
	}
}

// Objects.

func aNode(ready bool, change ...func(*v1.Node)) *v1.Node {
	status := v1.ConditionUnknown
	if ready {
		status = v1.ConditionTrue
	}
	n := &v1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: node1, UID: "node-1"},
		Spec:       v1.NodeSpec{Taints: []v1.Taint{{Key: "foreign", Effect: v1.TaintEffectNoSchedule, Value: "x"}}},
		Status: v1.NodeStatus{
			Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: status}},
			NodeInfo:   v1.NodeSystemInfo{BootID: "boot-1"},
		},
	}
	for _, f := range change {
		f(n)
	}
	return n
}

// aPod is a StatefulSet's pod on n1 that uses the claims of these volumes.
func aPod(name string, pvs ...string) *v1.Pod {
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Namespace: "ns", UID: types.UID("uid-" + name), Labels: map[string]string{"app": name},
			OwnerReferences: []metav1.OwnerReference{{Kind: "StatefulSet", Name: "s", UID: "s", Controller: new(true)}},
		},
		Spec:   v1.PodSpec{NodeName: node1},
		Status: v1.PodStatus{Phase: v1.PodRunning},
	}
	for _, pv := range pvs {
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: pv, VolumeSource: v1.VolumeSource{
			PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "claim-" + pv},
		}})
	}
	return pod
}

// aVolume is a PersistentVolume, its claim, and its attachment to n1.
func aVolume(pv string) []runtime.Object {
	return []runtime.Object{
		&v1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: pv, UID: types.UID("uid-" + pv)},
			Spec: v1.PersistentVolumeSpec{PersistentVolumeSource: v1.PersistentVolumeSource{
				CSI: &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: "h-" + pv},
			}},
		},
		&v1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Name: "claim-" + pv, Namespace: "ns", UID: types.UID("uid-claim-" + pv)},
			Spec:       v1.PersistentVolumeClaimSpec{VolumeName: pv},
		},
		anAttachment(pv, node1),
	}
}

func anAttachment(pv, node string) *storagev1.VolumeAttachment {
	return &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: "va-" + pv + "-" + node, UID: types.UID("uid-va-" + pv + "-" + node)},
		Spec: storagev1.VolumeAttachmentSpec{
			Attacher: driver, NodeName: node,
			Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv},
		},
	}
}

// fakeTargets is a Targeter backed by a map.
type fakeTargets struct {
	mu   sync.Mutex
	byPV map[string][]volume.Target
}

func (f *fakeTargets) Targets(pv string) ([]volume.Target, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	targets, ok := f.byPV[pv]
	return slices.Clone(targets), ok
}

func (f *fakeTargets) set(byPV map[string][]volume.Target) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.Copy(f.byPV, byPV)
}

func (f *fakeTargets) withdraw(pv string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.byPV = maps.Clone(f.byPV)
	delete(f.byPV, pv)
}

// targetsOf is the closure of all these volumes, which the pod uids use.
func targetsOf(pvs []string, pods ...types.UID) *fakeTargets {
	var closure []volume.Target
	for _, pv := range pvs {
		closure = append(closure, volume.Target{
			PV: pv, Node: node1, VolumeAttachmentUID: types.UID("uid-va-" + pv + "-" + node1), PodUIDs: pods,
		})
	}
	f := &fakeTargets{byPV: map[string][]volume.Target{}}
	for _, pv := range pvs {
		f.byPV[pv] = closure
	}
	return f
}

// fakeFencer acknowledges, but for its first failures; hang blocks it.
type fakeFencer struct {
	mu       sync.Mutex
	w        *cluster
	failures int
	hang     chan struct{}
	fenced   []string
	unfenced []string
}

func (f *fakeFencer) Fence(ctx context.Context, va *storagev1.VolumeAttachment) error {
	if !volume.Fenced(va) {
		f.w.t.Errorf("fenced %s without a record", va.Name)
	}
	f.mu.Lock()
	hang := f.hang
	f.mu.Unlock()
	if hang != nil {
		select {
		case <-hang:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failures > 0 {
		f.failures--
		return fmt.Errorf("the array is busy")
	}
	if err := f.w.begin("fence " + va.Name); err != nil {
		return err
	}
	f.fenced = append(f.fenced, va.Name)
	return f.w.end("fence " + va.Name)
}

func (f *fakeFencer) Unfence(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unfenced = append(f.unfenced, node)
	return nil
}

func (f *fakeFencer) lifted() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.unfenced)
}

// start runs a controller until stop is called or the test ends.
func (w *cluster) start(opts ...Option) {
	ctx, cancel := context.WithCancel(w.t.Context())
	w.failing = make(chan string, 100)
	factory := fakeapi.NewInformers(w.client)
	hac := NewHAController("test", w.client, w.failing, slices.Concat([]Option{WithEventRecorder(w), WithInformerFactory(factory)}, w.opts, opts)...)
	done := make(chan error, 1)
	go func() { done <- hac.Run(ctx) }()
	synctest.Wait()
	factory.Start(ctx.Done())
	synctest.Wait()
	w.hac, w.stop = hac, sync.OnceFunc(func() {
		defer factory.Shutdown()
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			w.t.Errorf("Run returned %v", err)
		}
	})
	w.t.Cleanup(w.stop)
}

// signal reports a volume as failing, and waits until the controller is idle.
func (w *cluster) signal(pv string) {
	w.failing <- pv
	synctest.Wait()
}

// failover starts a controller with the fake fencer, and reports volume "a" as failing.
func (s *fixture) failover(opts ...Option) {
	s.start(append(opts, WithFencer(s.fencer))...)
	s.signal("a")
}

// runCase runs a subtest on fake time.
func runCase(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

// advance lets fake time go by.
func advance(d time.Duration) {
	synctest.Sleep(d)
}

// budgetError is the API server's answer for a disruption budget.
func budgetError() error {
	err := apierrors.NewTooManyRequests("Cannot evict pod as it would violate the pod's disruption budget.", 0)
	err.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: policyv1.DisruptionBudgetCause, Message: "The disruption budget db needs 2 healthy pods"}}
	return err
}

// webhookError is the API server's answer for a webhook, which chooses the code.
func webhookError(code int32) error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: code, Message: `admission webhook "drain.example.com" denied the request: the operator moves it`,
	}}
}

// fixture is a cluster with one closure on n1, a Targeter and a Fencer.
type fixture struct {
	*cluster
	targets *fakeTargets
	fencer  *fakeFencer
	steps   []string
	healthy atomic.Bool // what WithRecovery answers
}

func newFixture(t *testing.T, node *v1.Node, pvs []string, pods ...*v1.Pod) *fixture {
	s := &fixture{}
	var objs []runtime.Object
	var uids []types.UID
	for _, pv := range pvs {
		objs = append(objs, aVolume(pv)...)
	}
	for _, pod := range pods {
		objs = append(objs, pod)
		uids = append(uids, pod.UID)
	}
	if node != nil {
		objs = append(objs, node)
	}
	s.cluster = newCluster(t, objs...)
	s.targets = targetsOf(pvs, uids...)
	s.fencer = &fakeFencer{w: s.cluster}
	s.opts = []Option{
		WithAttacherName(driver), WithTargets(s.targets), WithStrictScope(),
		WithRecovery(func(volume.Handle, string) bool { return s.healthy.Load() }),
		WithObserver(func(e StepEvent) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.steps = append(s.steps, e.Step)
		}),
	}
	return s
}

// editTargets changes all targets, before a controller is started.
func (s *fixture) editTargets(edit func(*volume.Target)) {
	for _, closure := range s.targets.byPV {
		for i := range closure {
			edit(&closure[i])
		}
	}
}

func forFailedNode(t *volume.Target) { t.NodeFailed = true }

// allow lifts the disruption budget of a pod.
func (s *fixture) allow(pod string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.budgets, pod)
}

// wrote compares all writes so far.
func (w *cluster) wrote(want ...string) {
	w.t.Helper()
	if diff := cmp.Diff(want, w.log()); diff != "" {
		w.t.Errorf("writes (-want +got):\n%s", diff)
	}
}

func (w *cluster) exists(what string, want bool) {
	w.t.Helper()
	gvr, ns := podsGVR, "ns"
	if strings.HasPrefix(what, "va-") {
		gvr, ns = vasGVR, ""
	}
	_, err := w.client.Tracker().Get(gvr, ns, what)
	if got := !apierrors.IsNotFound(err); got != want {
		w.t.Errorf("%s exists: %v, want %v; writes:\n%s", what, got, want, strings.Join(w.log(), "\n"))
	}
}

// elector leads while it is true.
type elector struct{ atomic.Bool }

func (e *elector) IsLeader() bool { return e.Load() }

// raceOnce makes a concurrent change just before the first matching request.
func raceOnce(change func()) clienttesting.ReactionFunc {
	once := sync.OnceFunc(change)
	return func(clienttesting.Action) (bool, runtime.Object, error) {
		once()
		return false, nil, nil
	}
}
