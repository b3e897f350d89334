package csiprovisioner

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	testDriver = "csi.example.com"
	// canary is a secret that only the driver may see.
	canary = "hunter2-canary"
)

// fixture is a Provisioner with fake dependencies.
type fixture struct {
	t          *testing.T
	p          *Provisioner
	driver     *fakeDriver
	journal    *fakeJournal
	topology   *fakeTopology
	sources    *fakeSources
	protection *fakeProtection
	client     *fakeapi.Server
	classes    cache.Indexer
	events     *record.FakeRecorder
	caps       Capabilities
	cfg        Config
}

func newFixture(t *testing.T, change func(*Config), objects ...runtime.Object) *fixture {
	t.Helper()
	f := &fixture{
		t: t, driver: &fakeDriver{}, journal: newFakeJournal(), topology: &fakeTopology{}, sources: &fakeSources{}, protection: newFakeProtection(),
		client: fakeapi.New(objects...), events: record.NewFakeRecorder(1000), caps: Capabilities{CreateDelete: true},
		classes: cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil),
	}
	f.cfg = Config{
		DriverName: testDriver, Driver: f.driver, Capabilities: func() Capabilities { return f.caps }, Client: f.client,
		Classes: storagelisters.NewStorageClassLister(f.classes),
		Journal: f.journal, Topology: f.topology, Sources: f.sources, Protection: f.protection, Recorder: f.events, Identity: "me",
	}
	hide(f.client)
	if change != nil {
		change(&f.cfg)
	}
	f.restart()
	return f
}

// restart replaces the Provisioner, as a change of leader does.
func (f *fixture) restart() (begun []*v1.PersistentVolumeClaim) {
	f.t.Helper()
	var err error
	if f.p, err = New(f.cfg); err != nil {
		f.t.Fatal(err)
	}
	begun, err = f.p.Begun(f.t.Context(), func(*v1.PersistentVolumeClaim) {})
	if err != nil {
		f.t.Fatal(err)
	}
	return begun
}

func (f *fixture) provision(o provisioner.VolumeOptions) (*v1.PersistentVolume, provisioner.ProvisioningState, error) {
	f.t.Helper()
	if o.StorageClass != nil { // the informer is up to date
		fakeapi.Delete[storagev1.StorageClass](f.client, "", o.StorageClass.Name)
		f.client.Add(o.StorageClass)
	}
	return f.p.ProvisionExt(f.t.Context(), o)
}

func (f *fixture) succeeds(o provisioner.VolumeOptions) *v1.PersistentVolume {
	f.t.Helper()
	pv, state, err := f.provision(o)
	if err != nil || state != provisioner.ProvisioningFinished {
		f.t.Fatalf("state %s, %v", state, err)
	}
	return pv
}

// fails provisions, and expects a state and an error that contains text.
func (f *fixture) fails(o provisioner.VolumeOptions, want provisioner.ProvisioningState, text string) error {
	f.t.Helper()
	pv, state, err := f.provision(o)
	if err == nil || pv != nil || state != want || !strings.Contains(err.Error(), text) {
		f.t.Fatalf("PersistentVolume %v, state %s, error %v; want state %s and an error with %q", pv, state, err, want, text)
	}
	if strings.Contains(err.Error(), canary) {
		f.t.Errorf("the error leaks a secret: %v", err)
	}
	return err
}

func (f *fixture) wantJournal(want ...string) {
	f.t.Helper()
	if got := f.journal.keys(); strings.Join(got, " ") != strings.Join(want, " ") {
		f.t.Errorf("the journal has %q, want %q", got, want)
	}
}

func (f *fixture) wantCalls(created, deleted int) {
	f.t.Helper()
	if c, d := f.driver.calls(); c != created || d != deleted {
		f.t.Errorf("the driver was called %d times to create and %d times to delete, want %d and %d", c, d, created, deleted)
	}
}

func class(parameters map[string]string, change ...func(*storagev1.StorageClass)) *storagev1.StorageClass {
	c := &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: "fast", UID: "class-uid"}, Provisioner: testDriver, Parameters: parameters,
		ReclaimPolicy: new(v1.PersistentVolumeReclaimDelete),
	}
	for _, f := range change {
		f(c)
	}
	return c
}

func claim(change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	c := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", Name: "data", UID: "uid-1", ResourceVersion: "7",
			Annotations: map[string]string{provisioner.AnnotationStorageProvisioner: testDriver},
		},
		Spec: v1.PersistentVolumeClaimSpec{
			AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, StorageClassName: new("fast"),
			Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}},
		},
		Status: v1.PersistentVolumeClaimStatus{Phase: v1.ClaimPending},
	}
	for _, f := range change {
		f(c)
	}
	return c
}

func sized(size string) func(*v1.PersistentVolumeClaim) {
	return func(c *v1.PersistentVolumeClaim) {
		c.Spec.Resources.Requests = v1.ResourceList{v1.ResourceStorage: resource.MustParse(size)}
	}
}

func modes(m ...v1.PersistentVolumeAccessMode) func(*v1.PersistentVolumeClaim) {
	return func(c *v1.PersistentVolumeClaim) { c.Spec.AccessModes = m }
}

func block(c *v1.PersistentVolumeClaim) { c.Spec.VolumeMode = new(v1.PersistentVolumeBlock) }

func options(c *v1.PersistentVolumeClaim, sc *storagev1.StorageClass) provisioner.VolumeOptions {
	o := provisioner.VolumeOptions{PVName: "pvc-" + string(c.UID), PVC: c, StorageClass: sc, PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete}
	if sc != nil {
		o.Parameters = sc.Parameters
		if sc.ReclaimPolicy != nil {
			o.PersistentVolumeReclaimPolicy = *sc.ReclaimPolicy
		}
	}
	return o
}

func onNode(o provisioner.VolumeOptions, node string) provisioner.VolumeOptions {
	o.SelectedNode = node
	return o
}

func abandoned(o provisioner.VolumeOptions) provisioner.VolumeOptions {
	o.Abandoned, o.StorageClass = true, nil
	return o
}

func secretOf(namespace, name, value string) *v1.Secret {
	return &v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, Data: map[string][]byte{"password": []byte(value)}}
}

// named returns the class parameters for a provisioner secret.
func named(name, namespace string) map[string]string {
	return map[string]string{provisionerSecret.name: name, provisionerSecret.namespace: namespace}
}

// hide forbids reading the secret "hidden".
func hide(client *fakeapi.Server) {
	client.PrependReactor("get", "secrets", func(a clienttesting.Action) (bool, runtime.Object, error) {
		if get, ok := a.(clienttesting.GetAction); !ok || get.GetName() != "hidden" {
			return false, nil, nil
		}
		return true, nil, apierrors.NewForbidden(schema.GroupResource{Resource: "secrets"}, "hidden", errors.New("no"))
	})
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func copyOf(name string) *source.Source {
	return &source.Source{
		Ref: source.Ref{Kind: source.Snapshot, Namespace: "ns", Name: name, UID: "snap-uid"},
		Content: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{
			Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: "sid-" + name},
		}},
	}
}

// wantRefused expects an infeasible error that contains text.
func wantRefused(t *testing.T, err error, text string) {
	t.Helper()
	var late provisioner.Infeasible
	if err == nil || !strings.Contains(err.Error(), text) || !errors.As(err, &late) || !late.Infeasible() {
		t.Fatalf("error %v, want an infeasible one with %q", err, text)
	}
}

// runInBubble runs a subtest with simulated time.
func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}
