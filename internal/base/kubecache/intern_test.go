package kubecache

import (
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/randfill"
)

// There are far more values than slots, and many are alike.
func TestInterningChangesNoValue(t *testing.T) {
	fill := randfill.NewWithSeed(1).NilChance(0.5).NumElements(0, 2).Funcs(func(s *string, c randfill.Continue) {
		*s = []string{"", "a", "b", c.String(3)}[c.Intn(4)]
	})
	var in interner
	var got, want []runtime.Object
	for range 100 {
		for _, obj := range []runtime.Object{&v1.Pod{}, &v1.Node{}, &v1.PersistentVolume{}, &v1.PersistentVolumeClaim{}, &storagev1.VolumeAttachment{}} {
			fill.Fill(obj)
			got, want = append(got, obj), append(want, obj.DeepCopyObject())
			in.intern(obj)
		}
	}
	for i := range want {
		if !reflect.DeepEqual(want[i], got[i]) {
			t.Fatalf("object %d has changed (-want +got):\n%s", i, cmp.Diff(want[i], got[i]))
		}
	}
}

func TestCachedObjectsShareWhatIsEqual(t *testing.T) {
	transform := NewTransform()
	cached := func(obj any) *v1.Pod {
		out, err := transform(obj)
		if err != nil {
			t.Fatal(err)
		}
		return out.(*v1.Pod)
	}
	a, b := cached(needed()), cached(needed())
	// Any one part may have lost its slot to another.
	if &a.Spec.Containers[0] != &b.Spec.Containers[0] && &a.Spec.Volumes[0] != &b.Spec.Volumes[0] &&
		&a.OwnerReferences[0] != &b.OwnerReferences[0] && a.Spec.Affinity != b.Spec.Affinity {
		t.Error("equal pods share nothing")
	}
	// An informer may transform an object again while others are read.
	read := make(chan string)
	go func() { read <- cmp.Diff(needed().Spec, b.Spec) }()
	cached(a)
	if diff := <-read; diff != "" {
		t.Errorf("the other pod has changed (-want +got):\n%s", diff)
	}
}
