package fakeapi

import (
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
)

// Change is one write to an object.
type Change struct {
	Type     watch.EventType
	Resource string
	// Object is the state after the write, or the last state of a deleted object. Do not modify it.
	Object Object
	At     time.Time

	version int
}

type changeLog struct {
	changes []Change
	// next has a channel for each resource, which its next change closes. A reader creates the channel, so it is in
	// the reader's synctest bubble.
	next map[string]chan struct{}
}

// NewWithLog is New for a server that keeps a log of all changes, which Changes and Connection need.
func NewWithLog(objects ...runtime.Object) *Server {
	s := New()
	s.log = &changeLog{next: map[string]chan struct{}{}}
	s.Add(objects...)
	return s
}

// Changes returns all changes so far, oldest first.
func (s *Server) Changes() []Change {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clip(s.log.changes)
}

// changesAfter skips the first n changes. The channel is closed when the resource has more.
func (s *Server) changesAfter(n int, resource string) ([]Change, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.log.next[resource] == nil {
		s.log.next[resource] = make(chan struct{})
	}
	return s.log.changes[n:], s.log.next[resource]
}

// Replay returns the objects of a resource that exist after the changes, sorted by namespace and name.
// Do not modify them.
func Replay(changes []Change, resource string) (objects []Object) {
	last := map[string]Change{}
	for _, c := range changes {
		if c.Resource == resource {
			last[c.Object.GetNamespace()+"/"+c.Object.GetName()] = c
		}
	}
	for _, key := range slices.Sorted(maps.Keys(last)) {
		if c := last[key]; c.Type != watch.Deleted {
			objects = append(objects, c.Object)
		}
	}
	return objects
}

// write applies a change to the store and logs it.
func (s *Server) write(change watch.EventType, resource schema.GroupVersionResource, obj Object) (err error) {
	switch change {
	case watch.Added:
		err = s.Tracker().Create(resource, obj, obj.GetNamespace())
	case watch.Deleted:
		err = s.Tracker().Delete(resource, obj.GetNamespace(), obj.GetName())
	default:
		err = s.Tracker().Update(resource, obj, obj.GetNamespace())
	}
	if err != nil || s.log == nil {
		return err
	}
	obj = withKind(obj).(Object)
	if change == watch.Deleted {
		s.nextVersion(obj) // a watch resumes from the version of its last event
	}
	s.log.changes = append(s.log.changes, Change{change, resource.Resource, obj, time.Now(), s.version})
	if next := s.log.next[resource.Resource]; next != nil {
		close(next)
		delete(s.log.next, resource.Resource)
	}
	return nil
}

// withKind returns a copy of obj with apiVersion and kind set.
func withKind(obj runtime.Object) runtime.Object {
	obj = obj.DeepCopyObject()
	obj.GetObjectKind().SetGroupVersionKind(kindOf(obj))
	return obj
}
