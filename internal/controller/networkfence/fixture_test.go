package networkfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	dynamicfake "k8s.io/client-go/dynamic/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	driverName  = "sim.example.com"
	otherDriver = "other.example.com"
	namespace   = "csi"
)

// fixture is the failed node n1 with volumes, and the Fencer of one driver. As that driver it logs each
// call, and whether the Node had its record by then.
type fixture struct {
	t       *testing.T
	driver  string
	client  *fakeapi.Server
	dynamic *dynamicfake.FakeDynamicClient
	events  *record.FakeRecorder
	fencer  *Fencer
	cluster *Cluster
	stop    func()

	mu    sync.Mutex
	calls []string
	err   error
	// block holds up every call until it is closed.
	block chan struct{}
}

func (f *fixture) call(what string, cidrs []string, parameters, secrets map[string]string) error {
	if f.block != nil {
		<-f.block
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	recorded := "not recorded"
	if node := f.node(); node != nil && strings.Contains(node.Annotations[volume.NetworkFenceKey(f.driver)], cidrs[0]) {
		recorded = "recorded"
	}
	f.calls = append(f.calls, fmt.Sprint(what, " ", cidrs, parameters, secrets, " ", recorded))
	return f.err
}

func (f *fixture) FenceNetwork(_ context.Context, cidrs []string, parameters, secrets map[string]string) error {
	return f.call("fence", cidrs, parameters, secrets)
}

func (f *fixture) UnfenceNetwork(_ context.Context, cidrs []string, parameters, secrets map[string]string) error {
	return f.call("unfence", cidrs, parameters, secrets)
}

func (f *fixture) node() *v1.Node { return fakeapi.Get[v1.Node](f.client, "", "n1") }

func (f *fixture) changeNode(change func(*v1.Node)) {
	fakeapi.Edit(f.client, "", "n1", change)
	synctest.Wait()
}

func (f *fixture) addNode(name, address string, changes ...func(*v1.Node)) {
	f.client.Add(newNode(name, address, changes...))
	synctest.Wait()
}

func (f *fixture) deleteNode() {
	synctest.Wait()
	fakeapi.Delete[v1.Node](f.client, "", "n1")
	synctest.Wait()
}

func (f *fixture) mustFence(pv string) {
	f.t.Helper()
	if err := f.fencer.Fence(f.t.Context(), attachment(pv)); err != nil {
		f.t.Fatalf("Fence(%s) = %v", pv, err)
	}
}

func (f *fixture) wantRefusal(pv, text string) {
	f.t.Helper()
	if err := f.fencer.Fence(f.t.Context(), attachment(pv)); err == nil || !strings.Contains(err.Error(), text) {
		f.t.Errorf("Fence() = %v, want an error with %q", err, text)
	}
}

// release does what hacontroller does at the end of a hold.
func (f *fixture) release(name string) error {
	if err := f.fencer.Unfence(f.t.Context(), name); err != nil {
		return err
	}
	fakeapi.Edit(f.client, "", name, func(node *v1.Node) {
		delete(node.Annotations, volume.NetworkFenceKey(f.driver))
		node.Spec.Taints = slices.DeleteFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Key == volume.HoldKey(f.driver) })
	})
	return nil
}

func (f *fixture) mustRelease(name string) {
	f.t.Helper()
	if err := f.release(name); err != nil {
		f.t.Fatalf("Unfence(%s) = %v", name, err)
	}
	synctest.Wait()
}

func (f *fixture) wantWait(name, text string) {
	f.t.Helper()
	if err := f.release(name); !errors.Is(err, volume.ErrAddressFenced) || !strings.Contains(err.Error(), text) {
		f.t.Errorf("Unfence(%s) = %v, want it to wait, with %q", name, err, text)
	}
}

func (f *fixture) wantHeld(name string, want bool) {
	f.t.Helper()
	synctest.Wait()
	taints := fakeapi.Get[v1.Node](f.client, "", name).Spec.Taints
	if slices.Contains(taints, v1.Taint{Key: volume.HoldKey(f.driver), Effect: v1.TaintEffectNoSchedule}) != want {
		f.t.Errorf("taints of %s: %v, want a hold: %v", name, taints, want)
	}
}

func (f *fixture) wantCalls(want ...string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if diff := cmp.Diff(want, f.calls); diff != "" {
		f.t.Errorf("calls of the driver (-want +got):\n%s", diff)
	}
}

func (f *fixture) wantLifted(want bool) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if slices.ContainsFunc(f.calls, func(call string) bool { return strings.HasPrefix(call, "unfence") }) != want {
		f.t.Errorf("calls of %s: %q, want the fence lifted: %v", f.driver, f.calls, want)
	}
}

// wantEvents counts the events with that reason and text, and discards all events so far.
func (f *fixture) wantEvents(want int, reason, text string) {
	f.t.Helper()
	synctest.Wait()
	var all []string
	got := 0
	for range len(f.events.Events) {
		event := <-f.events.Events
		if all = append(all, event); strings.Contains(event, " "+reason+" ") && strings.Contains(event, text) {
			got++
		}
	}
	if got != want {
		f.t.Errorf("events %q, want %d of %s with %q", all, want, reason, text)
	}
}

func ready(status v1.ConditionStatus) func(*v1.Node) {
	return func(node *v1.Node) { node.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: status}} }
}

func machine(uuid, boot string) func(*v1.Node) {
	return func(node *v1.Node) { node.Status.NodeInfo = v1.NodeSystemInfo{SystemUUID: uuid, BootID: boot} }
}

func tainted(key, value string) func(*v1.Node) {
	return func(node *v1.Node) {
		node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: key, Value: value, Effect: v1.TaintEffectNoSchedule})
	}
}

func annotated(driver, record string) func(*v1.Node) {
	return func(node *v1.Node) {
		metav1.SetMetaDataAnnotation(&node.ObjectMeta, volume.NetworkFenceKey(driver), record)
	}
}

// newNode is a Ready node.
func newNode(name, address string, changes ...func(*v1.Node)) *v1.Node {
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	node.Status.Addresses = []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: address}}
	for _, change := range append([]func(*v1.Node){ready(v1.ConditionTrue), machine("machine-"+name, "boot-1")}, changes...) {
		change(node)
	}
	return node
}

func attachment(pv string) *storagev1.VolumeAttachment {
	return &storagev1.VolumeAttachment{Spec: storagev1.VolumeAttachmentSpec{
		Attacher: driverName, NodeName: "n1", Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv},
	}}
}

func persistentVolume(name, driver, cluster string) *v1.PersistentVolume {
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}}
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: name, VolumeAttributes: map[string]string{"clusterID": cluster},
		ControllerExpandSecretRef: &v1.SecretReference{Namespace: "storage", Name: "admin"}}
	return pv
}

// failWith is a reactor that fails every request.
func failWith(err error) clienttesting.ReactionFunc {
	return func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, err }
}

var errForbidden = apierrors.NewForbidden(schema.GroupResource{}, "", errors.New("no role"))

// run runs a test with a failed node. The hold-off is one minute.
func run(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, driver: driverName, client: fakeapi.New(
			newNode("n1", "10.0.0.1", ready(v1.ConditionUnknown), tainted(volume.HoldKey(driverName), "")),
			persistentVolume("a", driverName, "one"), persistentVolume("b", driverName, "one"), persistentVolume("c", driverName, "two"),
			persistentVolume("other", otherDriver, "one"), persistentVolume("nowhere", driverName, ""),
			&v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "storage", Name: "admin"}, Data: map[string][]byte{"key": []byte("k")}})}
		f.dynamic = dynamicfake.NewSimpleDynamicClientWithCustomListKinds(runtime.NewScheme(),
			map[schema.GroupVersionResource]string{fenceaddress.Nodes: "CSIAddonsNodeList"})
		f.start()
		test(f)
	})
}

// beside starts the Fencer of another driver.
func (f *fixture) beside() *fixture {
	other := &fixture{t: f.t, driver: otherDriver, client: f.client, dynamic: f.dynamic}
	other.start()
	return other
}

// start starts a new leader, with the entries of --fence-addresses.
func (f *fixture) start(stated ...string) {
	f.t.Helper()
	if f.stop != nil {
		f.stop()
	}
	addresses, err := ParseAddresses(stated)
	if err != nil {
		f.t.Fatal(err)
	}
	factory := fakeapi.NewInformers(f.client)
	f.events = record.NewFakeRecorder(100)
	f.fencer, err = New(Config{
		DriverName: f.driver, Driver: f, Client: f.client, Informers: factory, Recorder: f.events,
		IsLeader: func() bool { return true }, HoldOff: time.Minute,
		Namespace: namespace, Dynamic: f.dynamic, Addresses: addresses, Cluster: f.cluster,
	})
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(f.t.Context())
	factory.Start(ctx.Done())
	ended := make(chan error, 1)
	go func() { ended <- f.fencer.Run(ctx) }()
	f.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			f.t.Error(err)
		}
		factory.Shutdown()
	})
	f.t.Cleanup(f.stop)
	advance(time.Second)
}

func advance(d time.Duration) {
	synctest.Sleep(d)
}
