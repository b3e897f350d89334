package kube

import (
	"strconv"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
)

func TestIndexFindsOnlyTheObjectsOfItsKey(t *testing.T) {
	informer := cache.NewSharedIndexInformer(&cache.ListWatch{}, &v1.Pod{}, 0, cache.Indexers{})
	index, err := NewIndex(informer, "namespace", cache.MetaNamespaceIndexFunc)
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
		found, err := index.Get(strconv.Itoa(key))
		if err != nil || len(found) != key%3 || len(found) > 0 && found[0].(*v1.Pod).Namespace != strconv.Itoa(key) {
			t.Fatalf("Get(%d) = %v, %v; want %d pods of that namespace", key, found, err, key%3)
		}
	}
}
