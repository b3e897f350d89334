package attach

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// Test names cite public bug reports: EA is external-attacher, EP external-provisioner, KK Kubernetes.

const (
	testDriver = "csi.example.com"
	finalizer  = "external-attacher/csi-example-com"
)

// fixture is a controller on a fake API and a fake driver, inside a synctest bubble.
type fixture struct {
	api    *fakeapi.Server
	driver *fakeDriver
	events *record.FakeRecorder
	config func(*Config)
	// logger gets what the controller logs; none if zero.
	logger klog.Logger

	c    *Controller
	stop func()
	// done has what Run returned.
	done chan error
}

// newFixture takes objects and slices of objects.
func newFixture(driver *fakeDriver, objs ...any) *fixture {
	api := fakeapi.New(objects(objs...)...)
	api.Admit = func(_, obj fakeapi.Object) error {
		if a, ok := obj.(*storagev1.VolumeAttachment); ok {
			for _, e := range []*storagev1.VolumeError{a.Status.AttachError, a.Status.DetachError} {
				if e != nil && len(e.Message) > maxMessage {
					return apierrors.NewInvalid(schema.GroupKind{Kind: "VolumeAttachment"}, a.Name, nil)
				}
			}
		}
		return nil
	}
	return &fixture{api: api, driver: driver, events: record.NewFakeRecorder(10000)}
}

// start runs a controller, which is a new process or a new leader.
func (r *fixture) start() {
	ctx, cancel := context.WithCancel(klog.NewContext(context.Background(), r.logger))
	factory := fakeapi.NewInformers(r.api)
	cfg := Config{DriverName: testDriver, Driver: r.driver, Client: r.api, Informers: factory, Recorder: r.events, HoldOff: 15 * time.Second}
	if r.config != nil {
		r.config(&cfg)
	}
	c, err := New(cfg)
	must(err)
	factory.Start(ctx.Done())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	r.c, r.done = c, done
	r.stop = func() {
		cancel()
		must(<-done)
		factory.Shutdown()
	}
	r.advance(2 * time.Second)
}

// restart ends one process and starts the next.
func (r *fixture) restart() {
	r.stop()
	r.start()
}

// advance lets d pass and waits until the controller is idle.
func (r *fixture) advance(d time.Duration) {
	synctest.Sleep(d)
}

// run runs f with a started controller.
func (r *fixture) run(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	r.start()
	defer func() { r.stop() }()
	f(t)
	if err := r.driver.check(); err != nil {
		t.Error(err)
	}
}

// test calls run in a new synctest bubble.
func (r *fixture) test(t *testing.T, body func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { r.run(t, body) })
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func pv(name string, modes ...v1.PersistentVolumeAccessMode) *v1.PersistentVolume {
	return &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: v1.PersistentVolumeSpec{
			AccessModes: modes,
			PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{
				Driver: testDriver, VolumeHandle: "h-" + name, VolumeAttributes: map[string]string{"pool": "fast"},
			}},
		},
	}
}

func rwo(name string) *v1.PersistentVolume { return pv(name, v1.ReadWriteOnce) }

func rwoWithHandle(name, handle string) *v1.PersistentVolume {
	p := rwo(name)
	p.Spec.CSI.VolumeHandle = handle
	return p
}

// node is a Node with its CSINode; its ID is "id-" and the name.
func node(name string) []runtime.Object {
	return []runtime.Object{
		&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}},
		csiNode(name, "id-"+name),
	}
}

func csiNode(name, id string) *storagev1.CSINode {
	return &storagev1.CSINode{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: testDriver, NodeID: id}}},
	}
}

func va(name, pvName, node string) *storagev1.VolumeAttachment {
	return &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: storagev1.VolumeAttachmentSpec{
			Attacher: testDriver, NodeName: node, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pvName},
		},
	}
}

// published is a VolumeAttachment as a former leader left it.
func published(name, pvName, node string, committed bool) *storagev1.VolumeAttachment {
	a := va(name, pvName, node)
	a.Finalizers = []string{finalizer}
	a.Annotations = map[string]string{volume.AnnotationNodeID: "id-" + node}
	a.Status.Attached = committed
	return a
}

// manyAttachments returns the volumes a0, a1, ... with VolumeAttachments va0, va1, ... for n1.
func manyAttachments(n int) (objs []runtime.Object) {
	for i := range n {
		objs = append(objs, rwo(fmt.Sprint("a", i)), va(fmt.Sprint("va", i), fmt.Sprint("a", i), "n1"))
	}
	return objs
}

func objects(lists ...any) []runtime.Object {
	var out []runtime.Object
	for _, l := range lists {
		switch o := l.(type) {
		case []runtime.Object:
			out = append(out, o...)
		case runtime.Object:
			out = append(out, o)
		default:
			panic(fmt.Sprintf("%T is not an object", l))
		}
	}
	return out
}

// addFenceRecord puts a fence record on a VolumeAttachment, as hacontroller does.
func (r *fixture) addFenceRecord(name string) (a *storagev1.VolumeAttachment) {
	fakeapi.TryEdit(r.api, "", name, func(o *storagev1.VolumeAttachment) {
		a = o
		if a.Annotations == nil {
			a.Annotations = map[string]string{}
		}
		value, err := volume.FenceRecord{Node: a.Spec.NodeName}.Encode()
		must(err)
		a.Annotations[volume.AnnotationFenced] = value
	})
	return a.DeepCopy() // it may be gone at once
}

// hold puts hacontroller's hold for volumes on a node; without any it lifts it.
func (r *fixture) hold(node string, handles ...volume.Handle) {
	fakeapi.Edit(r.api, "", node, func(n *v1.Node) {
		key := volume.HoldKey(testDriver)
		if len(handles) == 0 {
			delete(n.Annotations, key)
			return
		}
		rec := volume.HoldRecord{}
		for _, h := range handles {
			rec.Volumes = append(rec.Volumes, volume.HeldVolume{Handle: h, Fenced: true})
		}
		value, err := rec.Encode()
		must(err)
		n.Annotations = map[string]string{key: value}
	})
}

func (r *fixture) va(name string) *storagev1.VolumeAttachment {
	return fakeapi.Get[storagev1.VolumeAttachment](r.api, "", name)
}

func (r *fixture) pv(name string) *v1.PersistentVolume {
	return fakeapi.Get[v1.PersistentVolume](r.api, "", name)
}

func (r *fixture) deleteVA(name string) { fakeapi.Delete[storagev1.VolumeAttachment](r.api, "", name) }

func (r *fixture) stripFinalizers(name string) {
	fakeapi.Edit(r.api, "", name, func(a *storagev1.VolumeAttachment) { a.Finalizers = nil })
}

func (r *fixture) setNodeID(node, id string) {
	fakeapi.Edit(r.api, "", node, func(n *storagev1.CSINode) { n.Spec.Drivers[0].NodeID = id })
}

// patches counts patch requests, including failed ones.
func (r *fixture) patches(resource, subresource string) (n int) {
	for _, a := range r.api.Actions() {
		if a.Matches("patch", resource) && a.GetSubresource() == subresource {
			n++
		}
	}
	return n
}

func (r *fixture) statusPatches() int { return r.patches("volumeattachments", "status") }
func (r *fixture) vaPatches() int     { return r.patches("volumeattachments", "") + r.statusPatches() }

// onPatch sets a fakeapi.Fault for patches. Its calls are serialized.
func (r *fixture) onPatch(fault func(resource, subresource string) (before, after error)) {
	var mu sync.Mutex
	r.api.SetFault(func(a clienttesting.Action) (before, after error) {
		if a.GetVerb() != "patch" {
			return nil, nil
		}
		mu.Lock()
		defer mu.Unlock()
		return fault(a.GetResource().Resource, a.GetSubresource())
	})
}

const always = 1 << 30

// failPatches fails the next patches of a resource without applying them.
func (r *fixture) failPatches(resource, subresource string, times int) {
	r.onPatch(func(res, sub string) (error, error) {
		if res == resource && sub == subresource && times > 0 {
			times--
			return errAborted, nil
		}
		return nil, nil
	})
}

// drainEvents returns the events since its last call.
func (r *fixture) drainEvents() (all []string) {
	for {
		select {
		case e := <-r.events.Events:
			all = append(all, e)
		default:
			return all
		}
	}
}

func (r *fixture) fence(name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return r.c.Fence(ctx, r.va(name))
}

func annotate(obj metav1.Object, key, value string) {
	obj.SetAnnotations(map[string]string{key: value})
}

// attach creates a VolumeAttachment and gives the controller a second.
func (r *fixture) attach(name, pv, node string) {
	r.api.Add(va(name, pv, node))
	r.advance(time.Second)
}

func (r *fixture) mustAttach(t *testing.T, name, pv, node string) {
	t.Helper()
	r.attach(name, pv, node)
	wantAttached(t, r, name, true)
}

func (r *fixture) mustDetach(t *testing.T, name string) {
	t.Helper()
	r.deleteVA(name)
	r.advance(time.Second)
	wantGone(t, r, name)
}

func (r *fixture) mustFence(t *testing.T, name string) {
	t.Helper()
	if err := r.fence(name); err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, got *storagev1.VolumeError, want string) {
	t.Helper()
	if got == nil || !strings.Contains(got.Message, want) {
		t.Errorf("the status has error %v, want %q", got, want)
	}
}

func wantPublished(t *testing.T, r *fixture, handle, nodeID string, want bool) {
	t.Helper()
	if got := r.driver.has(handle, nodeID); got != want {
		t.Errorf("%s published to %s: %v, want %v; calls:\n%s", handle, nodeID, got, want, r.driver.log())
	}
}

func wantCalls(t *testing.T, r *fixture, want ...string) {
	t.Helper()
	if diff := cmp.Diff(strings.Join(want, "\n"), r.driver.log()); diff != "" {
		t.Errorf("calls (-want +got):\n%s", diff)
	}
}

func wantAttached(t *testing.T, r *fixture, name string, want bool) *storagev1.VolumeAttachment {
	t.Helper()
	a := r.va(name)
	if a == nil {
		t.Fatalf("VolumeAttachment %s is gone", name)
	}
	if a.Status.Attached != want {
		t.Errorf("VolumeAttachment %s: attached is %v, want %v; attachError %v", name, a.Status.Attached, want, a.Status.AttachError)
	}
	return a
}

func wantGone(t *testing.T, r *fixture, name string) {
	t.Helper()
	if a := r.va(name); a != nil {
		t.Errorf("VolumeAttachment %s is still there: %v", name, a.Finalizers)
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
