package capacity

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// store has the existing objects, from the informer and from the responses to our writes. With the lagging
// informer alone, an item could get a second object.
type store struct {
	mu     sync.Mutex
	byUID  map[types.UID]*storagev1.CSIStorageCapacity
	byItem map[item]map[types.UID]*storagev1.CSIStorageCapacity
}

func newStore() *store {
	return &store{
		byUID:  map[types.UID]*storagev1.CSIStorageCapacity{},
		byItem: map[item]map[types.UID]*storagev1.CSIStorageCapacity{},
	}
}

// put stores an object unless a newer version is known. It returns the object's item and that item's number of
// objects.
func (s *store) put(obj *storagev1.CSIStorageCapacity) (it item, count int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	it = itemOf(obj)
	if known := s.byUID[obj.UID]; known != nil {
		if kube.IsOlder(obj, known) {
			it = itemOf(known)
			return it, len(s.byItem[it])
		}
		s.drop(known)
	}

	s.byUID[obj.UID] = obj
	if s.byItem[it] == nil {
		s.byItem[it] = map[types.UID]*storagev1.CSIStorageCapacity{}
	}
	s.byItem[it][obj.UID] = obj
	return it, len(s.byItem[it])
}

// remove drops an object, if known, and returns its item and that item's remaining number of objects.
func (s *store) remove(uid types.UID) (it item, count int, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	obj := s.byUID[uid]
	if obj == nil {
		return item{}, 0, false
	}

	s.drop(obj)
	it = itemOf(obj)
	return it, len(s.byItem[it]), true
}

func (s *store) drop(obj *storagev1.CSIStorageCapacity) {
	it := itemOf(obj)
	delete(s.byUID, obj.UID)
	delete(s.byItem[it], obj.UID)
	if len(s.byItem[it]) == 0 {
		delete(s.byItem, it)
	}
}

// of returns the objects of an item, oldest first.
func (s *store) of(it item) []*storagev1.CSIStorageCapacity {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.byItem[it]), func(a, b *storagev1.CSIStorageCapacity) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
}

// items returns how many objects each item has.
func (s *store) items() map[item]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	counts := make(map[item]int, len(s.byItem))
	for it, objects := range s.byItem {
		counts[it] = len(objects)
	}
	return counts
}
