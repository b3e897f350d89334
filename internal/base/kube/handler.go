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

// Handlers names the event handler for each informer.
type Handlers map[cache.SharedIndexInformer]cache.ResourceEventHandler

// Add adds all handlers, or none if it fails. Each of synced is done once its handler has seen the first list.
func (h Handlers) Add() (synced []cache.DoneChecker, remove func(), err error) {
	added := map[cache.SharedIndexInformer]cache.ResourceEventHandlerRegistration{}
	remove = func() {
		for informer, registration := range added {
			_ = informer.RemoveEventHandler(registration) // fails only for a foreign registration
		}
	}
	for informer, handler := range h {
		registration, err := informer.AddEventHandler(handler)
		if err != nil {
			remove()
			return nil, nil, err
		}
		added[informer] = registration
		synced = append(synced, registration.HasSyncedChecker())
	}
	return synced, remove, nil
}
