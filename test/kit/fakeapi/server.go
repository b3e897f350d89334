// Package fakeapi is the API server of unit tests. It adds to client-go's fake clientset what the
// controllers rely on: UIDs, resource versions, preconditions, patches that fail, and deletion that
// waits for finalizers.
package fakeapi

import (
	"fmt"
	"sync"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"
	clienttesting "k8s.io/client-go/testing"
)

// Object is any object of the API.
type Object interface {
	runtime.Object
	metav1.Object
}

// Fault may fail a request: before it is served, or after that, so that only its answer is lost.
// It may use Add, Get, Edit and Delete, but not the clientset.
type Fault func(clienttesting.Action) (before, after error)

// Server is a fake API server, and a client of it.
type Server struct {
	*fake.Clientset
	// Admit may change or reject an object that a request creates (old is nil) or changes. Set it
	// before the first request.
	Admit func(old, obj Object) error
	// Special may answer a request in the server's place, such as an eviction. It may use Add, Get, Edit and Delete.
	// Set it before the first request.
	Special clienttesting.ReactionFunc

	mu      sync.Mutex
	version int
	fault   Fault
	served  map[string]int
	log     *changeLog // nil unless the server is from NewWithLog
}

// New returns a server with these objects.
func New(objects ...runtime.Object) *Server {
	s := &Server{Clientset: fake.NewSimpleClientset(), served: map[string]int{}}
	s.PrependReactor("*", "*", s.react)
	s.Add(objects...)
	return s
}

// SetFault replaces the fault; nil removes it.
func (s *Server) SetFault(f Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = f
}

// Served counts the requests that succeeded, such as "patch", "volumeattachments/status". Actions
// also lists those that failed.
func (s *Server) Served(verb, resource string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.served[verb+" "+resource]
}

// Add creates objects, and sets their resource versions and missing UIDs. Like Get, List, Edit and
// Delete it acts as another client, whose requests are neither recorded nor failed.
func (s *Server) Add(objects ...runtime.Object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, obj := range objects {
		must(s.create(resourceOf(obj), obj.(Object)))
	}
}

// Get returns an object, or nil.
func Get[T any](s *Server, namespace, name string) *T {
	obj, _ := s.Tracker().Get(resourceOf(new(T)), namespace, name)
	typed, _ := any(obj).(*T)
	return typed
}

// List returns the objects of all namespaces.
func List[T any](s *Server) (objects []*T) {
	list, err := s.Tracker().List(resourceOf(new(T)), kindOf(new(T)), "")
	must(err)
	must(meta.EachListItem(list, func(obj runtime.Object) error {
		objects = append(objects, any(obj).(*T))
		return nil
	}))
	return objects
}

// Edit changes an object, which must exist.
func Edit[T any](s *Server, namespace, name string, edit func(*T)) {
	if !TryEdit(s, namespace, name, edit) {
		must(fmt.Errorf("%T %q not found", new(T), name))
	}
}

// TryEdit changes an object that a running controller may have removed, and reports whether it exists.
func TryEdit[T any](s *Server, namespace, name string, edit func(*T)) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	obj := Get[T](s, namespace, name)
	if obj != nil {
		edit(obj)
		must(s.store(resourceOf(obj), any(obj).(Object)))
	}
	return obj != nil
}

// Delete deletes an object if it exists. An object with finalizers only gets a deletion timestamp.
func Delete[T any](s *Server, namespace, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if obj := Get[T](s, namespace, name); obj != nil {
		must(s.delete(resourceOf(obj), any(obj).(Object)))
	}
}

func kindOf(obj any) schema.GroupVersionKind {
	kinds, _, err := scheme.Scheme.ObjectKinds(obj.(runtime.Object))
	must(err)
	return kinds[0]
}

func resourceOf(obj any) schema.GroupVersionResource {
	resource, _ := meta.UnsafeGuessKindToResource(kindOf(obj))
	return resource
}

// must panics on a mistake in a test.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
