package controlloop

import (
	"sync"

	"k8s.io/apimachinery/pkg/types"
)

// Records keeps a T for each object from one reconcile to the next. Only the worker of a key uses its T. The zero
// value is ready.
type Records[T any] struct{ byKey sync.Map }

type record[T any] struct {
	uid   types.UID
	value T
}

// Of returns the record of an object. A new object does not inherit that of an older one with its name.
func (r *Records[T]) Of(key string, uid types.UID) *T {
	stored, _ := r.byKey.Load(key)
	found, ok := stored.(*record[T])
	if !ok || found.uid != uid {
		found = &record[T]{uid: uid}
		r.byKey.Store(key, found)
	}
	return &found.value
}

// Forget drops a record.
func (r *Records[T]) Forget(key string) { r.byKey.Delete(key) }
