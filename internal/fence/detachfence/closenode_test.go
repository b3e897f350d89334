package detachfence

import (
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// beginFence fences the attachment va, under a policy that is in force after a while.
func beginFence(t *testing.T, api *fakeapi.Server, policyTakes time.Duration) {
	began := time.Now()
	api.PrependReactor("patch", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
		if time.Since(began) < policyTakes {
			return true, recorded(), nil
		}
		return true, nil, errors.New(DenialMarker)
	})
	f := start(t, api)
	go func() { _ = f.Fence(t.Context(), recorded()) }()
}

func wantDeleted(t *testing.T, api *fakeapi.Server, after time.Duration, want ...string) {
	t.Helper()
	time.Sleep(after)
	got := sets.New[string]()
	for _, va := range fakeapi.List[attachment](api) {
		if va.DeletionTimestamp != nil {
			got.Insert(va.Name)
		}
	}
	if !got.Equal(sets.New(want...)) {
		t.Errorf("deleted: %v, want %v", got, want)
	}
}

func TestDetachWaitsForThePolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := fakeapi.New(recorded())
		beginFence(t, api, 2*time.Second)
		wantDeleted(t, api, time.Second)
		wantDeleted(t, api, 2*time.Second, "va")
	})
}

func TestFailedAttachIsWithdrawnBeforeTheDetach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		other := &attachment{ObjectMeta: metav1.ObjectMeta{Name: "other", Finalizers: []string{theirs}}, Spec: recorded().Spec}
		elsewhere := other.DeepCopy()
		elsewhere.Name, elsewhere.Spec.NodeName, elsewhere.Status.AttachError = "elsewhere", "n2", &storagev1.VolumeError{}
		api := fakeapi.New(recorded(), other, elsewhere)
		beginFence(t, api, 0)
		wantDeleted(t, api, time.Minute)
		fakeapi.Edit(api, "", "other", func(va *attachment) { va.Status.AttachError = &storagev1.VolumeError{Message: "timed out"} })
		wantDeleted(t, api, time.Minute, "other")
		fakeapi.Edit(api, "", "other", func(va *attachment) { va.Finalizers = nil })
		wantDeleted(t, api, time.Second, "va")
	})
}

func TestEntryOfADeletedNodeOutlastsAColdCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stored := map[string]string{"va": entry{PV: "pv", Node: "n1", Driver: "d.example.com"}.encode()}
		for i := range manyEntries { // only then does a missing volume end an entry
			stored[strconv.Itoa(i)] = entry{PV: "gone", Node: "gone"}.encode()
		}

		api := fakeapi.New(
			&v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}},
			&v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: ConfigMap}, Data: stored},
		)
		factory := fakeapi.NewInformers(api)
		f, err := New(Config{Client: api, Informers: factory, Namespace: "ns", MayBegin: func() bool { return true }})
		if err != nil {
			t.Fatal(err)
		}

		go func() { _ = f.Run(t.Context()) }()
		synctest.Wait()
		factory.Start(t.Context().Done())
		t.Cleanup(factory.Shutdown)
		time.Sleep(time.Minute)

		if data := fakeapi.Get[v1.ConfigMap](api, "ns", ConfigMap).Data; data["va"] != stored["va"] {
			t.Errorf("the ConfigMap has %v", data)
		}
	})
}
