package nodedeployment

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
	testingclock "k8s.io/utils/clock/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var claimGroup = v1.Resource("persistentvolumeclaims")

// api counts the attempts to select a node.
type api struct {
	*fakeapi.Server
	patches, writes atomic.Int32
	updatesOnly     bool  // the role does not allow patches
	fail            error // fails all writes
}

func newAPI(objects ...runtime.Object) *api {
	a := &api{Server: fakeapi.New(objects...)}
	a.Admit = func(_, obj fakeapi.Object) error {
		if claim, ok := obj.(*v1.PersistentVolumeClaim); ok && provisioner.SelectedNode(claim) != "" && a.fail == nil {
			a.writes.Add(1)
		}
		return a.fail
	}
	a.SetFault(func(action clienttesting.Action) (before, after error) {
		switch patch, ok := action.(clienttesting.PatchActionImpl); {
		case !ok || patch.PatchType != types.MergePatchType:
		case a.updatesOnly:
			return apierrors.NewForbidden(claimGroup, patch.Name, errors.New("no patch")), nil
		case !strings.Contains(string(patch.Patch), `"uid":"uid-`):
			return errors.New("a patch without the UID"), nil
		default:
			a.patches.Add(1)
		}
		return nil, nil
	})
	return a
}

func (a *api) conflicts() int { return int(a.patches.Load() - a.writes.Load()) }

func (a *api) claim(name string) *v1.PersistentVolumeClaim {
	return fakeapi.Get[v1.PersistentVolumeClaim](a.Server, "default", name)
}

const driver = "d.example.com"

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func newClass(name string, change ...func(*storagev1.StorageClass)) *storagev1.StorageClass {
	mode := storagev1.VolumeBindingImmediate
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: driver, VolumeBindingMode: &mode}
	for _, f := range change {
		f(class)
	}
	return class
}

func newClaim(name, class string, change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	claim := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: name, UID: types.UID("uid-" + name), ResourceVersion: "1",
			Annotations: map[string]string{provisioner.AnnotationStorageProvisioner: driver, "kept": "as it is"},
		},
		Spec: v1.PersistentVolumeClaimSpec{StorageClassName: &class},
	}
	for _, f := range change {
		f(claim)
	}
	return claim
}

func selectedBy(node string) func(*v1.PersistentVolumeClaim) {
	return func(c *v1.PersistentVolumeClaim) { c.Annotations[provisioner.AnnotationSelectedNode] = node }
}

func lister(classes ...*storagev1.StorageClass) storagelisters.StorageClassLister {
	indexer := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{})
	for _, class := range classes {
		if err := indexer.Add(class); err != nil {
			panic(err)
		}
	}
	return storagelisters.NewStorageClassLister(indexer)
}

func at(t *testing.T, segments map[string]string) *topology.Here {
	t.Helper()
	here, err := topology.NewHere(segments)
	if err != nil {
		t.Fatal(err)
	}
	return here
}

// fixture is one Sharer with a fake clock. Its first delay is 10 s.
type fixture struct {
	t      *testing.T
	api    *api
	clock  *testingclock.FakeClock
	sharer *Sharer
	claim  *v1.PersistentVolumeClaim
}

func newFixture(t *testing.T, claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass, change ...func(*Config)) *fixture {
	t.Helper()
	s := &fixture{t: t, api: newAPI(claim), clock: testingclock.NewFakeClock(start), claim: claim}
	cfg := Config{
		Node: "n1", Place: at(t, map[string]string{"zone": "a"}), Immediate: true, Client: s.api, Classes: lister(class),
		Clock: s.clock, Random: func() float64 { return 0.5 },
	}
	for _, f := range change {
		f(&cfg)
	}
	var err error
	if s.sharer, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	return s
}

// share calls Share with s.claim, which may be stale.
func (s *fixture) share() (bool, time.Duration) {
	s.t.Helper()
	mine, requeueAfter, err := s.sharer.Share(s.t.Context(), s.claim)
	if err != nil {
		s.t.Fatal(err)
	}
	return mine, requeueAfter
}

// due waits out the first delay.
func (s *fixture) due() {
	s.t.Helper()
	if mine, requeueAfter := s.share(); mine || requeueAfter != 10*time.Second {
		s.t.Fatalf("Share() = %v, %v at first, want a wait of 10s", mine, requeueAfter)
	}
	s.clock.Step(10 * time.Second)
}

func (s *fixture) live() *v1.PersistentVolumeClaim { return s.api.claim(s.claim.Name) }
