package kube

import (
	"strconv"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
)

func TestIndexFindsOnlyTheObjectsOfItsKey(t *testing.T) {
	informer := cache.NewSharedIndexInformer(&cache.ListWatch{}, &v1.Pod{}, 0, cache.Indexers{})
	index, err := NewCompactIndex(informer, "namespace", func(pod *v1.Pod) []string { return []string{pod.Namespace} })
	if err != nil {
		t.Fatal(err)
	}
	const keys = 3 * buckets
	for key := range keys {
		for i := range key % 3 {
			if err := informer.GetStore().Add(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: strconv.Itoa(key), Name: strconv.Itoa(i)}}); err != nil {
				t.Fatal(err)
			}
		}
	}
	for key := range keys {
		if found := index(strconv.Itoa(key)); len(found) != key%3 || len(found) > 0 && found[0].Namespace != strconv.Itoa(key) {
			t.Fatalf("index(%d) = %v, want %d pods of that namespace", key, found, key%3)
		}
	}
}

func TestOnlyTheIndexesOfThisPackageAreShared(t *testing.T) {
	informer := cache.NewSharedIndexInformer(&cache.ListWatch{}, &storagev1.VolumeAttachment{}, 0, cache.Indexers{})
	for _, again := range []bool{false, true} {
		if _, err := AttachmentsByNode(informer); err != nil {
			t.Error(err)
		}
		if _, err := NewIndex(informer, "own", func(*storagev1.VolumeAttachment) []string { return nil }); (err != nil) != again {
			t.Errorf("NewIndex (again: %v) = %v", again, err)
		}
	}
}
