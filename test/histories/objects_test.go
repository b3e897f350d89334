package histories

import (
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
)

const (
	volumes = "persistentvolumes"
	claims  = "persistentvolumeclaims"
	classes = "storageclasses"
	nodes   = "nodes"

	namespace  = "ns"
	driverName = "csi.example.com"
)

// objects are what there is at some time.
type objects map[id]*unstructured.Unstructured

// after returns what there is after changes.
func after(changes []change) objects {
	state := objects{}
	for _, c := range changes {
		state[c.id] = c.is
		if c.what == watch.Deleted {
			delete(state, c.id)
		}
	}
	return state
}

// last returns what an object is after changes, nil if there is none.
func last(changes []change, of id) *unstructured.Unstructured {
	for _, c := range slices.Backward(changes) {
		if c.id == of && c.what != watch.Deleted {
			return c.is
		} else if c.id == of {
			break
		}
	}
	return nil
}

// all returns the objects of a resource, in the order of their names.
func all[T any](state objects, resource string) (found []*T) {
	for _, of := range slices.SortedFunc(maps.Keys(state), func(x, y id) int { return strings.Compare(x.name, y.name) }) {
		if of.resource == resource {
			found = append(found, typed[T](state[of]))
		}
	}
	return found
}

func typed[T any](u *unstructured.Unstructured) *T {
	obj := new(T)
	check(runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, obj))
	return obj
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// state is what there is now.
func (w *world) state() objects {
	changes, _ := w.api.since(0)
	return after(changes)
}

// pick returns a random element, or nil.
func pick[T any](w *world, from []*T) *T {
	if len(from) == 0 {
		return nil
	}
	return from[w.draw("pick", len(from))]
}
