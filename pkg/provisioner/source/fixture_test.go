package source

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/textlogger"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestMain(m *testing.M) {
	if err := snapshotv1.AddToScheme(scheme.Scheme); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// fixture is a Protection on a fake API, inside a synctest bubble.
type fixture struct {
	api     *fakeapi.Server
	client  kubernetes.Interface
	dynamic dynamic.Interface
	config  func(*ProtectionConfig)

	mu       sync.Mutex
	intents  map[Ref]int
	leader   bool
	logged   bytes.Buffer
	requests map[string]int
	fail     fault
	pause    func() // called before and after each request

	// early is called before Run.
	early func(*Protection)

	p    *Protection
	ctx  context.Context
	stop func()
}

func newFixture(objs ...runtime.Object) *fixture {
	r := &fixture{api: fakeapi.NewWithLog(objs...), intents: map[Ref]int{}, requests: map[string]int{}, leader: true, pause: func() {}}
	conn := (&fakeapi.Connection{Server: r.api, Intercept: r.intercept}).Config()
	r.client, r.dynamic = kubernetes.NewForConfigOrDie(conn), dynamic.NewForConfigOrDie(conn)
	return r
}

// intercept delays, counts and fails requests.
func (r *fixture) intercept(req fakeapi.Request, serve func() error) (err error) {
	var pause func()
	r.locked(func() { pause = r.pause })
	pause()
	defer pause()
	r.locked(func() {
		r.requests[req.Method+" "+req.Resource]++
		if r.fail != nil && req.Method != "WATCH" {
			err = r.fail(req.Method, req.Resource)
		}
	})
	if err != nil {
		return err
	}
	return serve()
}

func (r *fixture) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *fixture) count(request string) (n int) {
	r.locked(func() { n = r.requests[request] })
	return n
}

// get returns a claim or a snapshot, or nil.
func (r *fixture) get(k key) fakeapi.Object {
	stored, _ := r.api.Tracker().Get(k.resource(), k.namespace, k.name)
	obj, _ := stored.(fakeapi.Object)
	return obj
}

// edit changes a claim or a snapshot, if it exists.
func (r *fixture) edit(k key, f func(fakeapi.Object)) {
	switch r.get(k).(type) {
	case *v1.PersistentVolumeClaim:
		fakeapi.Edit(r.api, k.namespace, k.name, func(c *v1.PersistentVolumeClaim) { f(c) })
	case *snapshotv1.VolumeSnapshot:
		fakeapi.Edit(r.api, k.namespace, k.name, func(s *snapshotv1.VolumeSnapshot) { f(s) })
	}
}

func (r *fixture) remove(k key) {
	r.edit(k, func(obj fakeapi.Object) { obj.SetDeletionTimestamp(new(metav1.Now())) })
}

// Write collects the log.
func (r *fixture) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.logged.Write(b)
}

func (r *fixture) log() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.logged.String()
}

func (r *fixture) inUse(ref Ref) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.intents[ref] > 0
}

func (r *fixture) intent(ref Ref, n int) { r.locked(func() { r.intents[ref] += n }) }

func (r *fixture) lead(yes bool) { r.locked(func() { r.leader = yes }) }

func (r *fixture) fault(f fault) { r.locked(func() { r.fail = f }) }

// fault may fail a request before it is served.
type fault func(method, resource string) error

func failing(request string, err error) fault {
	return func(method, resource string) error {
		if method+" "+resource == request {
			return err
		}
		return nil
	}
}

func noSnapshotAPI(_, resource string) error {
	if strings.HasPrefix(resource, "volumesnapshot") {
		return fakeapi.ErrNotServed
	}
	return nil
}

// start begins a process.
func (r *fixture) start() {
	logger := textlogger.NewLogger(textlogger.NewConfig(textlogger.Output(r), textlogger.Verbosity(2)))
	ctx, cancel := context.WithCancel(klog.NewContext(context.Background(), logger))
	factory := fakeapi.NewInformers(r.client)
	cfg := ProtectionConfig{
		DriverName: testDriver, Dynamic: r.dynamic, InUse: r.inUse, SweepInterval: 5 * time.Minute,
		Claims: factory.Core().V1().PersistentVolumeClaims(), Volumes: factory.Core().V1().PersistentVolumes(),
		IsLeader: func() bool { r.mu.Lock(); defer r.mu.Unlock(); return r.leader },
	}
	if r.config != nil {
		r.config(&cfg)
	}
	r.p, r.ctx = must(NewProtection(cfg)), ctx
	if r.early != nil {
		r.early(r.p)
	}
	factory.Start(ctx.Done())
	done := make(chan error, 1)
	go func() { done <- r.p.Run(ctx) }()
	r.stop = func() {
		r.stop = func() {}
		cancel()
		if err := <-done; err != nil {
			panic(err)
		}
		factory.Shutdown()
	}
	r.advance(time.Second)
}

func (r *fixture) restart() {
	r.stop()
	r.start()
}

// advance moves the clock and waits for all work that is due.
func (r *fixture) advance(d time.Duration) {
	synctest.Sleep(d)
}

// run runs f with a started Protection.
func (r *fixture) run(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r.start()
		defer func() { r.stop() }()
		f(t)
	})
}

// has reports whether the object is there and has the finalizer.
func (r *fixture) has(k key, finalizer string) bool {
	u := r.get(k)
	return u != nil && slices.Contains(u.GetFinalizers(), finalizer)
}

func (r *fixture) protected() bool { return r.has(snapID, SnapshotFinalizer) }

func (r *fixture) wantProtected(t *testing.T, want bool, when string) {
	t.Helper()
	if got := r.protected(); got != want {
		t.Errorf("%s: the snapshot is protected: %v, want %v\n%s", when, got, want, r.log())
	}
}

// logs counts the occurrences of a text in the log.
func (r *fixture) logs(what string) int { return strings.Count(r.log(), what) }

func (r *fixture) wantCloneProtected(t *testing.T, want bool, when string) {
	t.Helper()
	if got := r.has(srcID, CloneFinalizer); got != want {
		t.Errorf("%s: the claim is protected: %v, want %v", when, got, want)
	}
}

// bind binds a claim as kube-controller-manager does.
func (r *fixture) bind(name string) {
	r.edit(claimID(name), func(obj fakeapi.Object) {
		claim := obj.(*v1.PersistentVolumeClaim)
		claim.Spec.VolumeName, claim.Status.Phase = "pv-"+name, v1.ClaimBound
	})
}

func (r *fixture) protect(t *testing.T, ref Ref, user string) {
	t.Helper()
	if err := r.p.Protect(r.ctx, ref, claimUID(user)); err != nil {
		t.Fatal(err)
	}
}

func forbid(request string) fault {
	return failing(request, apierrors.NewForbidden(schema.GroupResource{}, "x", errors.New("no RBAC policy matched")))
}

func unavailable(request string) fault {
	return failing(request, apierrors.NewServiceUnavailable("etcd is away"))
}

func claimUID(name string) types.UID { return types.UID("claim-" + name) }

const minute = time.Minute

const (
	testDriver  = "csi.example.com"
	otherDriver = "csi.other.example.com"
)

func storage(size string) v1.VolumeResourceRequirements {
	return v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse(size)}}
}

// pending returns an unbound claim without a data source.
func pending(name string) *v1.PersistentVolumeClaim {
	return &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID("claim-" + name)},
		Spec:       v1.PersistentVolumeClaimSpec{StorageClassName: new("fast"), Resources: storage("2Gi")},
		Status:     v1.PersistentVolumeClaimStatus{Phase: v1.ClaimPending},
	}
}

// of sets both data source fields, as the API server does.
func of(claim *v1.PersistentVolumeClaim, kind Kind, name string) *v1.PersistentVolumeClaim {
	var group *string
	if kind == Snapshot {
		group = new(snapshotGroup)
	}
	claim.Spec.DataSource = &v1.TypedLocalObjectReference{APIGroup: group, Kind: string(kind), Name: name}
	claim.Spec.DataSourceRef = &v1.TypedObjectReference{APIGroup: group, Kind: string(kind), Name: name}
	return claim
}

// restore and clone return claims whose sources are the objects below.
func restore(name string) *v1.PersistentVolumeClaim { return of(pending(name), Snapshot, "snap") }
func clone(name string) *v1.PersistentVolumeClaim   { return of(pending(name), Claim, "src") }

func snapshot() *snapshotv1.VolumeSnapshot {
	return &snapshotv1.VolumeSnapshot{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "snap", UID: "snap-uid"},
		Status: &snapshotv1.VolumeSnapshotStatus{
			BoundVolumeSnapshotContentName: new("content"), ReadyToUse: new(true), RestoreSize: new(resource.MustParse("1Gi")),
		},
	}
}

func content() *snapshotv1.VolumeSnapshotContent {
	return &snapshotv1.VolumeSnapshotContent{
		ObjectMeta: metav1.ObjectMeta{Name: "content", UID: "content-uid"},
		Spec: snapshotv1.VolumeSnapshotContentSpec{
			Driver:            testDriver,
			VolumeSnapshotRef: v1.ObjectReference{Namespace: "ns", Name: "snap", UID: "snap-uid"},
		},
		Status: &snapshotv1.VolumeSnapshotContentStatus{SnapshotHandle: new("sid"), ReadyToUse: new(true)},
	}
}

func sourceClaim() *v1.PersistentVolumeClaim {
	src := pending("src")
	src.Spec.StorageClassName, src.Spec.VolumeName, src.Spec.Resources = new("slow"), "pv", storage("1Gi")
	src.Status.Phase = v1.ClaimBound
	src.Finalizers = []string{"kubernetes.io/pvc-protection"}
	return src
}

func sourceVolume() *v1.PersistentVolume {
	return &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "pv", UID: "pv-uid"},
		Spec: v1.PersistentVolumeSpec{
			ClaimRef:               &v1.ObjectReference{Namespace: "ns", Name: "src", UID: "claim-src"},
			PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: testDriver, VolumeHandle: "vid"}},
		},
		Status: v1.PersistentVolumeStatus{Phase: v1.VolumeBound},
	}
}

// terminating sets the deletion timestamp and adds finalizers.
func terminating(meta *metav1.ObjectMeta, finalizers ...string) {
	meta.DeletionTimestamp = &metav1.Time{Time: time.Unix(1000, 0)}
	meta.Finalizers = append(meta.Finalizers, finalizers...)
}

var (
	snapID = key{Snapshot, "ns", "snap"}
	srcID  = key{Claim, "ns", "src"}

	snapRef = Ref{Snapshot, "ns", "snap", "snap-uid"}
	srcRef  = Ref{Claim, "ns", "src", "claim-src"}
)

func claimID(name string) key { return key{Claim, "ns", name} }

func protectedSnapshot() *snapshotv1.VolumeSnapshot {
	s := snapshot()
	s.Finalizers = []string{SnapshotFinalizer}
	return s
}

// blockedSource returns a claim whose deletion waits for our finalizer.
func blockedSource() *v1.PersistentVolumeClaim {
	claim := sourceClaim()
	terminating(&claim.ObjectMeta, CloneFinalizer)
	return claim
}

func untyped(obj runtime.Object) *unstructured.Unstructured {
	u := &unstructured.Unstructured{Object: must(runtime.DefaultUnstructuredConverter.ToUnstructured(obj))}
	kinds, _, err := scheme.Scheme.ObjectKinds(obj)
	u.SetGroupVersionKind(must(kinds, err)[0])
	return u
}
