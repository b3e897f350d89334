package provisioner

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

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	ourName   = "foo.bar/baz"
	otherName = "abc.def/ghi"
	resync    = 100 * time.Millisecond
	threshold = 5
	server    = "v1.5.0"
)

// stub is a provisioner with scripted results.
type stub struct {
	mu        sync.Mutex
	provision func(VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error)
	remove    func(*v1.PersistentVolume) error
	provided  []VolumeOptions
	removed   []string
	settled   []types.UID
	begun     []*v1.PersistentVolumeClaim
	begunAs   map[types.UID]string
	later     func(*v1.PersistentVolumeClaim)
	block     bool
	// unwanted claims are left to others.
	unwanted func(*v1.PersistentVolumeClaim) bool
}

func nfsVolume(options VolumeOptions) *v1.PersistentVolume {
	return &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: options.PVName},
		Spec: v1.PersistentVolumeSpec{
			PersistentVolumeReclaimPolicy: options.PersistentVolumeReclaimPolicy,
			AccessModes:                   options.PVC.Spec.AccessModes,
			Capacity:                      options.PVC.Spec.Resources.Requests,
			PersistentVolumeSource:        v1.PersistentVolumeSource{NFS: &v1.NFSVolumeSource{Server: "foo", Path: "bar"}},
		},
	}
}

func (m *stub) Provision(VolumeOptions) (*v1.PersistentVolume, error) {
	return nil, errors.New("ProvisionExt is to be asked")
}

func (m *stub) ProvisionExt(_ context.Context, options VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
	m.mu.Lock()
	m.provided = append(m.provided, options)
	provision := m.provision
	m.mu.Unlock()
	if provision != nil {
		return provision(options)
	}
	return nfsVolume(options), ProvisioningFinished, nil
}

func (m *stub) Delete(pv *v1.PersistentVolume) error {
	m.mu.Lock()
	m.removed = append(m.removed, pv.Name)
	remove := m.remove
	m.mu.Unlock()
	if remove != nil {
		return remove(pv)
	}
	return nil
}

func (m *stub) SupportsBlock(context.Context) bool { return m.block }

func (m *stub) ShouldProvision(_ context.Context, claim *v1.PersistentVolumeClaim) bool {
	return m.unwanted == nil || !m.unwanted(claim)
}

func (m *stub) Begun(_ context.Context, later func(*v1.PersistentVolumeClaim)) ([]*v1.PersistentVolumeClaim, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.later = later
	return m.begun, nil
}

func (m *stub) BegunAs(uid types.UID) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.begunAs[uid]
}

func (m *stub) Settle(uid types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.settled = append(m.settled, uid)
}

// succeed lets every call succeed from now on.
func (m *stub) succeed() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.provision, m.remove = nil, nil
}

func (m *stub) asked() []VolumeOptions {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.provided)
}

func (m *stub) settleCalls() []types.UID {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.settled)
}

func (m *stub) calls() (provisioned, removed int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.provided), len(m.removed)
}

// plain implements only Provisioner.
type plain struct{ m *stub }

func (p plain) Provision(options VolumeOptions) (*v1.PersistentVolume, error) {
	pv, _, err := p.m.ProvisionExt(context.Background(), options)
	return pv, err
}

func (p plain) Delete(pv *v1.PersistentVolume) error { return p.m.Delete(pv) }

// fixture is a controller on a fake API server, in a synctest bubble.
type fixture struct {
	t      *testing.T
	client *fakeapi.Server
	stub   *stub
	ctrl   *ProvisionController
	events *record.FakeRecorder
	// stop ends the controller; ended is closed when it has.
	stop  func()
	ended chan struct{}
	// err is the result of RunContext.
	err error
}

type setup struct {
	objects     []runtime.Object
	threshold   int
	options     []Option
	plainOnly   bool                    // the provisioner has only Provision and Delete
	wrap        func(*stub) Provisioner // adds methods to the stub
	stub        *stub
	before      func(*fakeapi.Server)
	exponential bool
	noResync    bool
	giveUp      bool // failedRetryThreshold is 0
}

// newFixture starts a controller, which runs until the test ends.
func newFixture(t *testing.T, s setup) *fixture {
	t.Helper()
	f := &fixture{t: t, client: fakeapi.New(), stub: s.stub, events: record.NewFakeRecorder(10000), ended: make(chan struct{})}
	for _, obj := range s.objects {
		f.client.Add(obj.DeepCopyObject())
	}
	if f.stub == nil {
		f.stub = &stub{}
	}
	if s.before != nil {
		s.before(f.client)
	}
	if s.threshold == 0 && !s.giveUp {
		s.threshold = threshold
	}
	var provisioner Provisioner = f.stub
	if s.plainOnly {
		provisioner = plain{f.stub}
	}
	if s.wrap != nil {
		provisioner = s.wrap(f.stub)
	}
	ownInformers := func(c *ProvisionController) { c.informers = fakeapi.NewResyncingInformers(f.client, c.resync) }
	options := append([]Option{WithEventRecorder(f.events), ownInformers}, s.options...)
	period := resync
	if s.noResync {
		period = 0
	}
	f.ctrl = NewProvisionController(f.client, period, ourName, provisioner, server, s.exponential, s.threshold, options...)
	stop := make(chan struct{})
	f.stop = sync.OnceFunc(func() { close(stop) })
	go func() {
		defer close(f.ended)
		f.err = f.ctrl.RunContext(wait.ContextForChannel(stop))
	}()
	t.Cleanup(func() {
		f.stop()
		<-f.ended
		if f.err != nil {
			t.Errorf("Run: %v", f.err)
		}
	})
	return f
}

// advance lets a number of resync periods pass.
func (f *fixture) advance(periods int) {
	f.t.Helper()
	sleep(time.Duration(periods)*resync + resync/2)
}

// advancePastLateCalls waits until no call of the previous leader can take effect.
func (f *fixture) advancePastLateCalls() {
	f.t.Helper()
	time.Sleep(defaultTimeout)
	f.advance(1)
}

func (f *fixture) pvs() map[string]*v1.PersistentVolume {
	pvs := map[string]*v1.PersistentVolume{}
	for _, v := range fakeapi.List[v1.PersistentVolume](f.client) {
		pvs[v.Name] = v
	}
	return pvs
}

func (f *fixture) drainEvents() (events []string) {
	for len(f.events.Events) > 0 {
		events = append(events, <-f.events.Events)
	}
	return events
}

// hasEvent drains the events, and reports whether one contains text.
func (f *fixture) hasEvent(text string) bool {
	return slices.ContainsFunc(f.drainEvents(), func(e string) bool { return strings.Contains(e, text) })
}

func storageClass(name, provisioner string, change ...func(*storagev1.StorageClass)) *storagev1.StorageClass {
	policy := v1.PersistentVolumeReclaimDelete
	class := &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("uid-" + name)}, Provisioner: provisioner, ReclaimPolicy: &policy,
	}
	for _, f := range change {
		f(class)
	}
	return class
}

func withPolicy(p v1.PersistentVolumeReclaimPolicy) func(*storagev1.StorageClass) {
	return func(c *storagev1.StorageClass) { c.ReclaimPolicy = &p }
}

func waitForConsumer(c *storagev1.StorageClass) {
	mode := storagev1.VolumeBindingWaitForFirstConsumer
	c.VolumeBindingMode = &mode
}

func claim(name, uid, class, provisioner string, change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	c := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(uid), Annotations: map[string]string{}},
		Spec: v1.PersistentVolumeClaimSpec{
			AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce, v1.ReadOnlyMany},
			Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{
				v1.ResourceStorage: resource.MustParse("1Mi"),
			}},
		},
		Status: v1.PersistentVolumeClaimStatus{Phase: v1.ClaimPending},
	}
	if class != "" {
		c.Annotations[annotationStorageClass] = class
	}
	if provisioner != "" {
		c.Annotations[annotationBetaStorageProvisioner] = provisioner
	}
	for _, f := range change {
		f(c)
	}
	return c
}

func annotated(key, value string) func(*v1.PersistentVolumeClaim) {
	return func(c *v1.PersistentVolumeClaim) { c.Annotations[key] = value }
}

func pv(name string, phase v1.PersistentVolumePhase, policy v1.PersistentVolumeReclaimPolicy, by string, change ...func(*v1.PersistentVolume)) *v1.PersistentVolume {
	v := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("uid-" + name), Annotations: map[string]string{}},
		Spec: v1.PersistentVolumeSpec{
			PersistentVolumeReclaimPolicy: policy,
			PersistentVolumeSource:        v1.PersistentVolumeSource{NFS: &v1.NFSVolumeSource{Server: "foo", Path: "bar"}},
		},
		Status: v1.PersistentVolumeStatus{Phase: phase},
	}
	if by != "" {
		v.Annotations[AnnotationProvisionedBy] = by
	}
	for _, f := range change {
		f(v)
	}
	return v
}

func withFinalizers(names ...string) func(*v1.PersistentVolume) {
	return func(v *v1.PersistentVolume) { v.Finalizers = names }
}

func terminating(v *v1.PersistentVolume) {
	now := metav1.Now()
	v.DeletionTimestamp = &now
}

func csiVolume(driver, handle string) func(*v1.PersistentVolume) {
	return func(v *v1.PersistentVolume) {
		v.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: handle}}
	}
}

// failing fails the first requests of a kind, or all of them if times is 0.
func failing(verb, res string, times int) func(*fakeapi.Server) {
	return failingWith(errFake, verb, res, times)
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	del    = v1.PersistentVolumeReclaimDelete
	retain = v1.PersistentVolumeReclaimRetain
)

// released is a PersistentVolume whose claim was deleted.
func released(change ...func(*v1.PersistentVolume)) *v1.PersistentVolume {
	all := append([]func(*v1.PersistentVolume){csiVolume(ourName, "h"), claimed("uid-1-1"), withFinalizers(Finalizer)}, change...)
	return pv("volume-1", v1.VolumeReleased, del, ourName, all...)
}

// forbidden is failing with a Forbidden error.
func forbidden(verb, res string, times int) func(*fakeapi.Server) {
	return failingWith(apierrors.NewForbidden(v1.Resource(res), "", errors.New("not allowed")), verb, res, times)
}

// oneClaim is a class and a claim of it.
func oneClaim(change ...func(*v1.PersistentVolumeClaim)) []runtime.Object {
	return []runtime.Object{storageClass("class-1", ourName), claim("claim-1", "uid-1-1", "class-1", ourName, change...)}
}

// attachable leaves a claim with one access mode.
func attachable(c *v1.PersistentVolumeClaim) { c.Spec.AccessModes = c.Spec.AccessModes[:1] }

const savedName = "pvc-uid-1-1"

func csiStub(handle string) *stub {
	return &stub{provision: func(o VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
		v := nfsVolume(o)
		csiVolume(ourName, handle)(v)
		onNode("node-1")(v)
		return v, ProvisioningFinished, nil
	}}
}

func onNode(name string) func(*v1.PersistentVolume) {
	return func(v *v1.PersistentVolume) {
		v.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
			MatchExpressions: []v1.NodeSelectorRequirement{{Key: "host", Operator: v1.NodeSelectorOpIn, Values: []string{name}}},
		}}}}
	}
}

func claimed(uid types.UID) func(*v1.PersistentVolume) {
	return func(v *v1.PersistentVolume) {
		v.Spec.ClaimRef = &v1.ObjectReference{Kind: "PersistentVolumeClaim", Namespace: "default", Name: "claim-1", UID: uid}
		v.Annotations[AnnotationClaimed] = claimedValue(v.CreationTimestamp.Time)
	}
}

// silentWatch makes the watch of a resource deliver nothing.
func silentWatch(res string) func(*fakeapi.Server) {
	return func(c *fakeapi.Server) {
		c.PrependWatchReactor(res, func(clienttesting.Action) (bool, watch.Interface, error) {
			return true, watch.NewFake(), nil
		})
	}
}

func failingStub() *stub {
	return &stub{
		provision: func(VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
			return nil, ProvisioningFinished, errors.New("fake error")
		},
		remove: func(*v1.PersistentVolume) error { return errors.New("fake error") },
	}
}

type outcome struct {
	state ProvisioningState
	err   error
}

var errFake = errors.New("fake error")

// script returns the outcomes in order, and repeats the last.
func script(outcomes ...outcome) *stub {
	m := &stub{}
	m.provision = func(options VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
		o := outcomes[min(len(m.asked()), len(outcomes))-1]
		if o.err != nil {
			return nil, o.state, o.err
		}
		return nfsVolume(options), ProvisioningFinished, nil
	}
	return m
}

var (
	final        = outcome{ProvisioningFinished, errFake}
	inBackground = outcome{ProvisioningInBackground, errFake}
	noChange     = outcome{ProvisioningNoChange, errFake}
	reschedule   = outcome{ProvisioningReschedule, errFake}
	ignored      = outcome{ProvisioningFinished, fmt.Errorf("here: %w", &IgnoredError{Reason: "it is not ours"})}
	unknown      = outcome{"", errFake}
	success      = outcome{}
)

// inProgress lists the claims that have an operation.
func (f *fixture) inProgress() (uids []types.UID) {
	for _, p := range f.ctrl.Pending() {
		uids = append(uids, p.UID)
	}
	return uids
}

func nothingRemembered(t *testing.T, f *fixture) {
	t.Helper()
	c := f.ctrl
	claims, volumes := maps.Collect(c.claimRecords.all), maps.Collect(c.volumeRecords.all)
	c.volumeLocks.mu.Lock()
	defer c.volumeLocks.mu.Unlock()
	if len(claims)+len(volumes)+len(c.volumeLocks.waiting) > 0 {
		t.Errorf("remembered: claims %v, volumes %v, locks %v", claims, volumes, c.volumeLocks.waiting)
	}
	c.reported.ForgetFunc(func(uid types.UID, message string) bool {
		t.Errorf("remembered: event %q of %s", message, uid)
		return false
	})
	for _, q := range []*queue{c.claimQueue, c.volumeQueue} {
		left := q.Failed()
		for key, s := range q.keys.all {
			if s.changed {
				left = append(left, key)
			}
		}
		if len(left) > 0 {
			t.Errorf("remembered: keys %q", left)
		}
	}
}

// runInBubble runs a subtest with simulated time.
func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

func sleep(d time.Duration) {
	synctest.Sleep(d)
}

func (f *fixture) wantProvisions(want int) {
	f.t.Helper()
	if got, _ := f.stub.calls(); got != want {
		f.t.Errorf("%d calls of Provision, want %d", got, want)
	}
}

func (f *fixture) wantDeletes(want int) {
	f.t.Helper()
	if _, got := f.stub.calls(); got != want {
		f.t.Errorf("%d calls of Delete, want %d", got, want)
	}
}

func (f *fixture) wantPVs(want int) {
	f.t.Helper()
	if got := f.pvs(); len(got) != want {
		f.t.Errorf("PersistentVolumes %v, want %d", got, want)
	}
}

func (f *fixture) hasEnded() bool {
	select {
	case <-f.ended:
		return true
	default:
		return false
	}
}

func (f *fixture) editClaim(name string, edit func(*v1.PersistentVolumeClaim)) {
	fakeapi.Edit(f.client, "default", name, edit)
}

func (f *fixture) editPV(name string, edit func(*v1.PersistentVolume)) {
	fakeapi.Edit(f.client, "", name, edit)
}

func (f *fixture) deleteClaim(name string) {
	fakeapi.Delete[v1.PersistentVolumeClaim](f.client, "default", name)
}

func (f *fixture) deletePV(name string) { fakeapi.Delete[v1.PersistentVolume](f.client, "", name) }

// bind and release act as kube-controller-manager.
func (f *fixture) bind(claim, pv string) {
	f.editPV(pv, func(v *v1.PersistentVolume) { v.Status.Phase = v1.VolumeBound })
	f.editClaim(claim, func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName, c.Status.Phase = pv, v1.ClaimBound })
}

func (f *fixture) release(pv string) {
	f.editPV(pv, func(v *v1.PersistentVolume) { v.Status.Phase = v1.VolumeReleased })
}

// beforeNext calls do once, before the next request with that verb is served.
func beforeNext(c *fakeapi.Server, verb string, do func()) {
	c.SetFault(func(a clienttesting.Action) (before, after error) {
		if a.Matches(verb, "persistentvolumes") {
			c.SetFault(nil)
			do()
		}
		return nil, nil
	})
}

func failingWith(err error, verb, res string, times int) func(*fakeapi.Server) {
	return func(c *fakeapi.Server) {
		var n atomic.Int32
		c.PrependReactor(verb, res, func(clienttesting.Action) (bool, runtime.Object, error) {
			return times == 0 || int(n.Add(1)) <= times, nil, err
		})
	}
}
