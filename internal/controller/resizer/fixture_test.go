package resizer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	testDriver = "csi.example.com"
	handle     = volume.Handle("vol-1")
	gib        = 1 << 30
	timeout    = 10 * time.Second
	retryMax   = time.Minute
	// instant is shorter than any backoff, so what happens within it was not a retry.
	instant = time.Millisecond

	claims  = "persistentvolumeclaims"
	volumes = "persistentvolumes"

	inProgress     = v1.PersistentVolumeClaimControllerResizeInProgress
	infeasible     = v1.PersistentVolumeClaimControllerResizeInfeasible
	nodePending    = v1.PersistentVolumeClaimNodeResizePending
	nodeInProgress = v1.PersistentVolumeClaimNodeResizeInProgress
	nodeInfeasible = v1.PersistentVolumeClaimNodeResizeInfeasible

	expansionBegins    = "Normal Resizing External resizer is resizing volume pv"
	modificationBegins = "Normal VolumeModify Modifying volume pv"

	// These are values of state.Conditions.
	resizing      = "Resizing"
	resizeError   = "ControllerResizeError Resizing"
	awaitsKubelet = "FileSystemResizePending"
	nodeError     = "FileSystemResizePending NodeResizeError"
	modifyingOnly = "ModifyingVolume"
	modifyError   = "ModifyVolumeError ModifyingVolume"
)

func TestMain(m *testing.M) {
	klog.SetLogger(logr.Discard())
	goleak.VerifyTestMain(m)
}

// state is what the claim "ns/data" and its PersistentVolume "pv" say. Sizes are in GiB, and 0 is absent.
type state struct {
	Request, Capacity, Allocated, Volume, PreResize int64
	Step                                            v1.ClaimResourceStatus
	NoNodeExpansion                                 bool
	// Class is in the claim's spec, Current and Target in its status, and VolumeClass on the PersistentVolume.
	Class, Current, Target, VolumeClass string
	Modify                              v1.PersistentVolumeClaimModifyVolumeStatus
	// Conditions are the sorted types.
	Conditions string
}

// requested is a volume of 1 GiB whose claim asks for size.
func requested(size int64) state { return state{Request: size, Capacity: 1, Volume: 1} }

// expanded is the end of an expansion that needs no node.
func expanded(size int64) state {
	return state{Request: size, Capacity: size, Allocated: size, Volume: size, NoNodeExpansion: true}
}

// handedOver is an expansion from 1 GiB that waits for the kubelet.
func handedOver(size int64) state {
	return state{Request: size, Capacity: 1, Allocated: size, Volume: size, PreResize: 1, Step: nodePending, Conditions: awaitsKubelet}
}

func storage(size int64) v1.ResourceList {
	if size == 0 {
		return nil
	}
	return v1.ResourceList{v1.ResourceStorage: *resource.NewQuantity(size*gib, resource.BinarySI)}
}

func optional(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// objects returns the claim and its PersistentVolume. A state without sizes has 1 GiB.
func (s state) objects() (*v1.PersistentVolumeClaim, *v1.PersistentVolume) {
	s = s.sized()
	claim := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "data", UID: "claim-1"},
		Spec: v1.PersistentVolumeClaimSpec{
			VolumeName: "pv", Resources: v1.VolumeResourceRequirements{Requests: storage(s.Request)}, VolumeAttributesClassName: optional(s.Class),
		},
		Status: v1.PersistentVolumeClaimStatus{
			Phase: v1.ClaimBound, Capacity: storage(s.Capacity), AllocatedResources: storage(s.Allocated), CurrentVolumeAttributesClassName: optional(s.Current),
		},
	}
	pv := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "pv"},
		Spec: v1.PersistentVolumeSpec{
			Capacity: storage(s.Volume), AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, VolumeAttributesClassName: optional(s.VolumeClass),
			ClaimRef:               &v1.ObjectReference{Namespace: "ns", Name: "data", UID: claim.UID},
			PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: testDriver, VolumeHandle: string(handle)}},
		},
		Status: v1.PersistentVolumeStatus{Phase: v1.VolumeBound},
	}
	if s.Step != "" {
		claim.Status.AllocatedResourceStatuses = map[v1.ResourceName]v1.ClaimResourceStatus{v1.ResourceStorage: s.Step}
	}
	if s.Modify != "" {
		claim.Status.ModifyVolumeStatus = &v1.ModifyVolumeStatus{TargetVolumeAttributesClassName: s.Target, Status: s.Modify}
	}
	for kind := range strings.FieldsSeq(s.Conditions) {
		claim.Status.Conditions = append(claim.Status.Conditions, v1.PersistentVolumeClaimCondition{Type: v1.PersistentVolumeClaimConditionType(kind), Status: v1.ConditionTrue})
	}
	if s.NoNodeExpansion {
		claim.Annotations = map[string]string{"volume.kubernetes.io/node-expansion-not-required": "true"}
	}
	if s.PreResize != 0 {
		pv.Annotations = map[string]string{"volume.alpha.kubernetes.io/pre-resize-capacity": fmt.Sprint(s.PreResize, "Gi")}
	}
	return claim, pv
}

func (s state) sized() state {
	s.Request, s.Capacity, s.Volume = cmp.Or(s.Request, 1), cmp.Or(s.Capacity, 1), cmp.Or(s.Volume, 1)
	return s
}

// fixture is a controller on a fake API server and a fake driver, inside a synctest bubble.
type fixture struct {
	t      *testing.T
	api    *fakeapi.Server
	conn   *fakeapi.Connection
	driver *fakeDriver
	events *record.FakeRecorder
	// These are read by start.
	cfg      Config
	caps     Capabilities
	nodeOnly bool
	version  string

	published, moving atomic.Bool
	stop              func()
}

// test runs body with the objects of a state, and the classes gold and silver. body starts the controller.
func test(t *testing.T, s state, body func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		claim, pv := s.objects()
		f := &fixture{
			t: t, api: fakeapi.NewWithLog(claim, pv, class("gold"), class("silver")), driver: &fakeDriver{size: s.sized().Volume},
			events: record.NewFakeRecorder(10000), version: "v1", stop: func() {},
		}
		f.conn = &fakeapi.Connection{Server: f.api}
		f.cfg = Config{
			DriverName: testDriver, Driver: f.driver, Capabilities: func() Capabilities { return f.caps }, Recorder: f.events,
			Client: kubernetes.NewForConfigOrDie(f.conn.Config()), Dynamic: dynamic.NewForConfigOrDie(f.conn.Config()),
			Workers: 2, Timeout: timeout, RetryIntervalStart: time.Second, RetryIntervalMax: retryMax,
			Published: func(h volume.Handle) bool { return h == handle && f.published.Load() },
			Moving:    func(h volume.Handle) bool { return h == handle && f.moving.Load() },
			Order:     order.New(map[order.Kind]time.Duration{order.Publish: timeout}),
		}
		defer func() { f.stop() }()
		body(f)
	})
}

// subtest is test for a row of a table.
func subtest(t *testing.T, name string, s state, body func(f *fixture)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { test(t, s, body) })
}

func class(name string) *storagev1.VolumeAttributesClass {
	return &storagev1.VolumeAttributesClass{ObjectMeta: metav1.ObjectMeta{Name: name}, DriverName: testDriver, Parameters: map[string]string{"tier": name}}
}

func secret(name string) *v1.Secret {
	return &v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "sys", Name: name}, Data: map[string][]byte{"password": []byte("of-" + name)}}
}

// start runs a new process, after killing the last one.
func (f *fixture) start() {
	f.t.Helper()
	f.stop()
	ctx, cancel := context.WithCancel(f.t.Context())
	cfg := f.cfg
	cfg.Informers = fakeapi.NewInformers(cfg.Client)
	c, err := New(cfg)
	f.check(err)
	cfg.Informers.Start(ctx.Done())
	var running sync.WaitGroup
	running.Go(func() { f.check(c.RunExpansion(ctx, nil, f.nodeOnly)) })
	running.Go(func() { f.check(c.RunModification(ctx, nil, f.version)) })
	f.stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		cfg.Informers.Shutdown()
	})
	f.advance(instant)
}

func (f *fixture) check(err error) {
	if err != nil {
		f.t.Error(err)
	}
}

// advance lets d pass and waits until the controller is idle.
func (f *fixture) advance(d time.Duration) {
	synctest.Sleep(d)
}

func (f *fixture) claim() *v1.PersistentVolumeClaim {
	return fakeapi.Get[v1.PersistentVolumeClaim](f.api, "ns", "data")
}

func (f *fixture) pv() *v1.PersistentVolume { return fakeapi.Get[v1.PersistentVolume](f.api, "", "pv") }

func (f *fixture) editClaim(edit func(*v1.PersistentVolumeClaim)) {
	fakeapi.Edit(f.api, "ns", "data", edit)
}
func (f *fixture) editVolume(edit func(*v1.PersistentVolume)) { fakeapi.Edit(f.api, "", "pv", edit) }

// request is the user who changes the size.
func (f *fixture) request(size int64) {
	f.editClaim(func(c *v1.PersistentVolumeClaim) { c.Spec.Resources.Requests = storage(size) })
	f.advance(instant)
}

// choose is the user who changes the class.
func (f *fixture) choose(class string) {
	f.editClaim(func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeAttributesClassName = optional(class) })
	f.advance(instant)
}

// label is a write to the claim that does not concern the resizer.
func (f *fixture) label() {
	f.editClaim(func(c *v1.PersistentVolumeClaim) { c.Labels = map[string]string{"at": c.ResourceVersion} })
}

// expandOnNode is the kubelet. It waits for its turn, unless the claim has no allocated size: then it follows the
// PersistentVolume.
func (f *fixture) expandOnNode() {
	size := f.pv().Spec.Capacity
	f.editClaim(func(c *v1.PersistentVolumeClaim) {
		recovers := c.Status.AllocatedResources != nil
		if size.Storage().Cmp(*c.Status.Capacity.Storage()) <= 0 || recovers && resizeStatus(c) != nodePending {
			return
		}
		if recovers {
			size = c.Status.AllocatedResources
		}
		c.Status.Capacity, c.Status.AllocatedResourceStatuses = size, nil
		c.Status.Conditions = slices.DeleteFunc(c.Status.Conditions, func(c v1.PersistentVolumeClaimCondition) bool { return strings.Contains(string(c.Type), "Resiz") })
	})
}

// withoutRecovery makes the API server that of Kubernetes 1.31.
func (f *fixture) withoutRecovery() {
	f.api.Admit = func(_, obj fakeapi.Object) error {
		if claim, ok := obj.(*v1.PersistentVolumeClaim); ok {
			claim.Status.AllocatedResources, claim.Status.AllocatedResourceStatuses = nil, nil
		}
		return nil
	}
}

// onPatch sets a fakeapi.Fault for the patches of a resource, which it numbers from 1.
func (f *fixture) onPatch(resource string, fault func(n int32) (before, after error)) {
	var count atomic.Int32
	f.api.SetFault(func(a clienttesting.Action) (before, after error) {
		if !a.Matches("patch", resource) {
			return nil, nil
		}
		return fault(count.Add(1))
	})
}

// beforePatch lets another client act just before the nth patch of a resource.
func (f *fixture) beforePatch(resource string, nth int32, act func()) {
	f.onPatch(resource, func(n int32) (before, after error) {
		if n == nth {
			act()
		}
		return nil, nil
	})
}

func (f *fixture) writes() int {
	return f.api.Served("patch", claims+"/status") + f.api.Served("patch", claims) + f.api.Served("patch", volumes)
}

func (f *fixture) state() state {
	claim, pv := f.claim(), f.pv()
	inGiB := func(list v1.ResourceList) int64 { return list.Storage().Value() / gib }
	preResize := resource.MustParse(cmp.Or(pv.Annotations[annotationPreResize], "0"))
	modify := ptr.Deref(claim.Status.ModifyVolumeStatus, v1.ModifyVolumeStatus{})
	var conditions []string
	for _, c := range claim.Status.Conditions {
		conditions = append(conditions, string(c.Type))
	}
	slices.Sort(conditions)
	return state{
		Request: inGiB(claim.Spec.Resources.Requests), Capacity: inGiB(claim.Status.Capacity), Allocated: inGiB(claim.Status.AllocatedResources),
		Volume: inGiB(pv.Spec.Capacity), PreResize: preResize.Value() / gib, Step: resizeStatus(claim), NoNodeExpansion: claim.Annotations[annotationNoNodeExpansion] == "true",
		Class: ptr.Deref(claim.Spec.VolumeAttributesClassName, ""), Current: ptr.Deref(claim.Status.CurrentVolumeAttributesClassName, ""),
		Target: modify.TargetVolumeAttributesClassName, Modify: modify.Status, VolumeClass: ptr.Deref(pv.Spec.VolumeAttributesClassName, ""),
		Conditions: strings.Join(conditions, " "),
	}
}

func (f *fixture) wantState(want state) {
	f.t.Helper()
	if got := f.state(); got != want.sized() {
		f.t.Errorf("state:\n got %+v\nwant %+v", got, want.sized())
	}
}

// wantCalls checks the calls since the last check.
func (f *fixture) wantCalls(want ...string) {
	f.t.Helper()
	if got := f.driver.takeCalls(); !slices.Equal(got, want) {
		f.t.Errorf("calls %q, want %q", got, want)
	}
}

func (f *fixture) takeEvents() (all []string) {
	for len(f.events.Events) > 0 {
		all = append(all, <-f.events.Events)
	}
	return all
}

// wantEvents checks the events since the last check. Each must contain all the parts, separated by "...", of its text.
// It skips the event with which each call begins.
func (f *fixture) wantEvents(want ...string) {
	f.t.Helper()
	got := slices.DeleteFunc(f.takeEvents(), func(event string) bool {
		return strings.HasPrefix(event, expansionBegins) || strings.HasPrefix(event, modificationBegins)
	})
	if !slices.EqualFunc(got, want, func(event, text string) bool {
		return !slices.ContainsFunc(strings.Split(text, "..."), func(part string) bool { return !strings.Contains(event, part) })
	}) {
		f.t.Errorf("events %q, want %q", got, want)
	}
}

// begin is a call of another controller on the volume. It returns nil if the call must wait.
func (f *fixture) begin(kind order.Kind) (end func()) {
	end, _ = f.cfg.Order.Begin(order.Call{Kind: kind, Volumes: []volume.Handle{handle}, Wake: func() {}})
	return end
}
