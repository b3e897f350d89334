package kubecache

import (
	"hash/maphash"
	"reflect"
	"sync"
	"time"
)

// interner makes objects share their equal strings, maps, slices and pointers. The volumes of
// a class and the pods of a workload differ in little but their names.
//
// It remembers one recent value for each slot, so it has a fixed size and needs no cleanup. A
// value that has lost its slot is stored once more.
type interner struct {
	mu    sync.Mutex
	slots [1 << 12]any
}

var seed = maphash.MakeSeed()

// intern modifies obj, which must not be shared yet. Afterwards obj is read-only.
func (in *interner) intern(obj any) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.visit(reflect.ValueOf(obj))
}

// visit interns the parts of v, then v, and returns its hash. A value that contains a timestamp rarely
// repeats, so it is not common and gets no slot.
func (in *interner) visit(v reflect.Value) (hash uint64, common bool) {
	common = true
	add := func(part reflect.Value) {
		h, c := in.visit(part)
		hash, common = hash*31+h+1, common && c
	}
	switch kind := v.Kind(); {
	case v.CanInt():
		return uint64(v.Int()), true
	case kind == reflect.Struct && v.Type() == reflect.TypeFor[time.Time]():
		return 0, v.IsZero()
	case kind == reflect.Struct:
		for i := range v.NumField() {
			add(v.Field(i))
		}
		return hash, common
	case v.IsZero():
		return 0, true
	case kind == reflect.String:
		hash = maphash.String(seed, v.String())
	case kind == reflect.Pointer:
		add(v.Elem())
	case kind == reflect.Slice && v.CanSet():
		v.SetCap(v.Len()) // an append must not reach the other owners
		for i := range v.Len() {
			add(v.Index(i))
		}
	case kind == reflect.Map && v.CanSet():
		hash = in.visitMap(v)
	default:
		return 1, true
	}
	if common && v.CanSet() {
		in.replace(v, hash)
	}
	return hash, common
}

func (in *interner) visitMap(v reflect.Value) (hash uint64) {
	key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
	for entries := v.MapRange(); entries.Next(); {
		key.SetIterKey(entries)
		value.SetIterValue(entries)
		k, _ := in.visit(key)
		e, _ := in.visit(value)
		v.SetMapIndex(key, value)
		hash += k ^ e*31 // in any order
	}
	return hash
}

// replace sets v to the value in its slot if that is equal. The hash only chooses the slot.
func (in *interner) replace(v reflect.Value, hash uint64) {
	hash = maphash.Comparable(seed, hash) + maphash.Comparable(seed, v.Type())
	slot, value := &in.slots[hash%uint64(len(in.slots))], v.Interface()
	if reflect.DeepEqual(*slot, value) {
		v.Set(reflect.ValueOf(*slot))
	} else {
		*slot = value
	}
}
