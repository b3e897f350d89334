package kube

import (
	"errors"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
)

func TestOnChange(t *testing.T) {
	a, b := &v1.Pod{}, &v1.Pod{}
	var got [][2]*v1.Pod
	h := OnChange(func(before, after *v1.Pod) { got = append(got, [2]*v1.Pod{before, after}) })
	h.OnAdd(a, false)
	h.OnUpdate(a, b)
	h.OnDelete(b)
	h.OnDelete(cache.DeletedFinalStateUnknown{Obj: a})
	h.OnDelete(cache.DeletedFinalStateUnknown{})
	h.OnAdd(&v1.Node{}, false)
	if want := [][2]*v1.Pod{{nil, a}, {a, b}, {b, nil}, {a, nil}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// countingInformer counts the handlers of several informers together, and refuses a third.
type countingInformer struct {
	cache.SharedIndexInformer
	handlers *int
}

func (c countingInformer) AddEventHandler(h cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	if *c.handlers == 2 {
		return nil, errors.New("stopped")
	}
	*c.handlers++
	return c.SharedIndexInformer.AddEventHandler(h)
}

func (c countingInformer) RemoveEventHandler(r cache.ResourceEventHandlerRegistration) error {
	*c.handlers--
	return c.SharedIndexInformer.RemoveEventHandler(r)
}

func TestHandlersAreAddedAllOrNone(t *testing.T) {
	count := 0
	newInformer := func() cache.SharedIndexInformer {
		return countingInformer{cache.NewSharedIndexInformer(&cache.ListWatch{}, &v1.Pod{}, 0, nil), &count}
	}
	h := cache.ResourceEventHandlerFuncs{}
	all := Handlers{newInformer(): h, newInformer(): h}
	synced, remove, err := all.Add()
	if err != nil || count != 2 || len(synced) != 2 {
		t.Fatalf("got %d handlers, %d checkers and error %v, want two of each", count, len(synced), err)
	}
	remove()
	if count != 0 {
		t.Fatalf("%d handlers are left after remove", count)
	}
	all[newInformer()] = h
	if _, _, err := all.Add(); err == nil || count != 0 {
		t.Errorf("got %d handlers and error %v, want none and an error", count, err)
	}
}
