package detachfence

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const theirs = "external-attacher/d-example-com"

type attachment = storagev1.VolumeAttachment

func recorded() *attachment {
	return &attachment{
		ObjectMeta: metav1.ObjectMeta{Name: "va", UID: "first", Finalizers: []string{theirs, Finalizer}, Annotations: map[string]string{volume.AnnotationFenced: "{}"}},
		Spec:       storagev1.VolumeAttachmentSpec{Attacher: "d.example.com", NodeName: "n1"},
		Status:     storagev1.VolumeAttachmentStatus{Attached: true},
	}
}

func start(t *testing.T, api *fakeapi.Server) *Fencer {
	factory := fakeapi.NewInformers(api)
	f, err := New(Config{Client: api, Informers: factory, Namespace: "ns", Covers: func(*v1.PersistentVolume) bool { return true }, MayBegin: func() bool { return true }})
	if err != nil {
		t.Fatal(err)
	}
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	synctest.Wait()
	return f
}

func run(t *testing.T, api *fakeapi.Server) *Fencer {
	f := start(t, api)
	go func() { _ = f.Run(t.Context()) }()
	synctest.Wait()
	return f
}

func TestOnlyTheWholeProofAcknowledges(t *testing.T) {
	for name, c := range map[string]struct {
		finalizers         []string
		attached, replaced bool
		want, wait         string
	}{
		"detached":           {finalizers: []string{Finalizer}, want: "<nil>"},
		"finalizer stripped": {finalizers: []string{Finalizer}, attached: true, want: "set status.attached", wait: "DetachUnconfirmed"},
		"only not attached":  {finalizers: []string{theirs, Finalizer}, want: "has not detached", wait: "DetachPending"},
		"vanished":           {want: "vanished"},
		"replaced":           {finalizers: []string{Finalizer}, replaced: true, want: "replaced"},
	} {
		synctest.Test(t, func(t *testing.T) {
			va := recorded()
			va.DeletionTimestamp = new(metav1.Now())
			api, after := fakeapi.New(), va.DeepCopy()
			if after.Finalizers, after.Status.Attached = c.finalizers, c.attached; c.replaced {
				after.UID = "second"
			}
			if c.finalizers != nil {
				api.Add(after)
			}
			f := start(t, api)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := f.Fence(ctx, va); !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%s: got %v, want %s", name, err, c.want)
			}
			if waits := f.Waits(); len(waits) != min(len(c.wait), 1) || !strings.Contains(fmt.Sprint(waits), c.wait) {
				t.Errorf("%s: the waits are %v, want %q", name, waits, c.wait)
			}
		})
	}
}

func TestDetachSparesASuccessorOfTheSameName(t *testing.T) {
	successor := recorded()
	successor.UID = "second"
	api := fakeapi.New(successor)
	if err := Detach(t.Context(), api.StorageV1().VolumeAttachments(), recorded()); err == nil || fakeapi.Get[attachment](api, "", "va").DeletionTimestamp != nil {
		t.Errorf("the successor was deleted: %v", err)
	}
}

func TestVolumeIsKeptOffUntilTheNodeIsClean(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		aNode := func(uid types.UID) *v1.Node {
			return &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: uid}, Status: v1.NodeStatus{NodeInfo: v1.NodeSystemInfo{BootID: "boot-1"}}}
		}
		setHold := func(n *v1.Node) {
			n.Annotations = map[string]string{volume.HoldKey(volume.ClusterName): `{"bootID":"boot-1","volumes":[{"pv":"a","fenced":true}]}`}
		}
		pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
		pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: "d", VolumeHandle: "h"}
		api := fakeapi.New(pv, aNode("first"))
		f := run(t, api)
		want := func(when string, listed bool, problems int) {
			time.Sleep(time.Minute + time.Second)
			_, got := fakeapi.Get[v1.ConfigMap](api, "ns", ConfigMap).Data[attachmentName(pv.Spec.CSI, "n1")]
			if got != listed || len(f.Problems()) != problems {
				t.Errorf("%s: listed is %t, with the problems %v", when, got, f.Problems())
			}
		}
		fakeapi.Edit(api, "", "n1", setHold)
		want("held", true, 0)
		fakeapi.Delete[v1.ConfigMap](api, "ns", ConfigMap)
		want("ConfigMap deleted", true, 0)
		fakeapi.Edit(api, "", "n1", func(n *v1.Node) { n.Annotations = nil })
		want("released", false, 0)
		fakeapi.Edit(api, "", "n1", setHold)
		want("held again", true, 0)
		fakeapi.Delete[v1.Node](api, "", "n1")
		want("Node deleted", true, 0)
		api.Add(aNode("second"))
		want("registered again", true, 1)
		fakeapi.Edit(api, "", "n1", func(n *v1.Node) { n.Status.NodeInfo.BootID = "boot-2" })
		want("rebooted", false, 0)
	})
}

func TestStatusWarnsUnlessThePolicyItselfDenies(t *testing.T) {
	for answer, warns := range map[error]bool{nil: true, errors.New("another denial"): true, errors.New(DenialMarker): false} {
		synctest.Test(t, func(t *testing.T) {
			api := fakeapi.New(recorded())
			api.PrependReactor("patch", "*", func(clienttesting.Action) (bool, runtime.Object, error) { return true, recorded(), answer })
			f := run(t, api)
			time.Sleep(time.Minute)
			if got := f.Problems(); strings.Contains(fmt.Sprint(got), status.KeepOffNotInForce) != warns {
				t.Errorf("after the answer %v the problems are %v", answer, got)
			}
		})
	}
}

func TestFinalizerGoesWithARemovedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		va := recorded()
		va.DeletionTimestamp = new(metav1.Now())
		api := fakeapi.New(va)
		run(t, api)
		fakeapi.Edit(api, "", "va", func(va *attachment) { va.Annotations = nil })
		if synctest.Wait(); isPinned(fakeapi.Get[attachment](api, "", "va")) {
			t.Error("the finalizer stays")
		}
	})
}

func TestCleanupLeavesTheAttachersFinalizer(t *testing.T) {
	api := fakeapi.New(recorded(), &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: ConfigMap, Namespace: "ns"}})
	for range 2 {
		err := Cleanup(t.Context(), api, "ns", io.Discard)
		left, maps := fakeapi.Get[attachment](api, "", "va").Finalizers, fakeapi.List[v1.ConfigMap](api)
		if err != nil || !slices.Equal(left, []string{theirs}) || len(maps) > 0 {
			t.Errorf("%v and %v are left: %v", left, maps, err)
		}
	}
}

func TestCleanupNamesTheNodesThatMayHaveAFencedMount(t *testing.T) {
	for name, c := range map[string]struct {
		readErr error
		want    []string
	}{
		"it reads the ConfigMap": {nil, []string{"node n1.", "node n2.", "node n3."}},
		"the read fails":         {errors.New("timeout"), nil},
	} {
		api := fakeapi.New(&v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: ConfigMap, Namespace: "ns"}, Data: map[string]string{
			"a": entry{PV: "a", Node: "n1"}.encode(), "b": entry{PV: "b", Node: "n1"}.encode(), "c": entry{PV: "c", Node: "n2"}.encode(),
			"newer": `{"version":2,"node":"n3"}`,
		}})
		api.PrependReactor("get", "configmaps", func(clienttesting.Action) (bool, runtime.Object, error) { return c.readErr != nil, nil, c.readErr })
		var out strings.Builder
		if err := Cleanup(t.Context(), api, "ns", &out); !errors.Is(err, c.readErr) {
			t.Errorf("%s: got %v, want %v", name, err, c.readErr)
		}
		if kept := len(fakeapi.List[v1.ConfigMap](api)) > 0; kept != (c.readErr != nil) {
			t.Errorf("%s: the ConfigMap is kept: %t", name, kept)
		}
		if !slices.EqualFunc(slices.Collect(strings.Lines(out.String())), c.want, strings.Contains) {
			t.Errorf("%s: want a line for each of %q:\n%s", name, c.want, &out)
		}
	}
}

func TestEndedEntryIsRemovedAlthoughNoneMayBeAdded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := fakeapi.New(recorded(), &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "released", UID: "1"}}, &v1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: ConfigMap},
			Data:       map[string]string{"ended": entry{PV: "gone", Node: "released", NodeUID: "1"}.encode(), "kept": "of a later version"},
		})
		api.PrependReactor("update", "configmaps", func(a clienttesting.Action) (bool, runtime.Object, error) {
			_, adds := a.(clienttesting.UpdateAction).GetObject().(*v1.ConfigMap).Data["va"]
			return adds, nil, apierrors.NewForbidden(v1.Resource("configmaps"), ConfigMap, errors.New("only removals"))
		})
		err := start(t, api).store(t.Context())
		if data := fakeapi.Get[v1.ConfigMap](api, "ns", ConfigMap).Data; len(data) != 1 || data["kept"] == "" || !apierrors.IsForbidden(err) {
			t.Errorf("the entries are %v, and the error is %v", data, err)
		}
	})
}

func TestEntriesOfDeletedNodesAndVolumesGoOnlyIfThereAreMany(t *testing.T) {
	for count, want := range map[int]int{manyEntries: manyEntries, manyEntries + 1: 0} {
		synctest.Test(t, func(t *testing.T) {
			data := map[string]string{}
			for i := range count {
				data[strconv.Itoa(i)] = entry{PV: "gone", Node: "gone"}.encode()
			}
			api := fakeapi.New(&v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: ConfigMap}, Data: data})

			err := start(t, api).store(t.Context())
			left := fakeapi.Get[v1.ConfigMap](api, "ns", ConfigMap).Data
			maps.DeleteFunc(left, func(key, _ string) bool { return strings.HasPrefix(key, probePrefix) })
			if len(left) != want || err != nil {
				t.Errorf("%d of %d entries are left, want %d; the error is %v", len(left), count, want, err)
			}
		})
	}
}
