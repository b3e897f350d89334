package kube

import (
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
