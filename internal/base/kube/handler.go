package kube

import "k8s.io/client-go/tools/cache"

// OnChange is an event handler that calls f with an object before and after each change. before
// is nil for an object that was added, and after is nil for one that was deleted. T is the pointer
// type of the objects, or an interface.
//
// After a relist, before and after may be two objects of one name: compare their UIDs where that matters.
func OnChange[T any](f func(before, after T)) cache.ResourceEventHandler {
	call := func(old, obj any) {
		before, had := old.(T)
		if after, has := obj.(T); had || has {
			f(before, after)
		}
	}
	return cache.ResourceEventHandlerFuncs{
		AddFunc:    func(obj any) { call(nil, obj) },
		UpdateFunc: call,
		DeleteFunc: func(obj any) {
			if tombstone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
				obj = tombstone.Obj
			}
			call(obj, nil)
		},
	}
}
