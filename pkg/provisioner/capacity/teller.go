package capacity

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
)

// Reasons of events.
const (
	// ReasonRefused: the API server refuses us what we need on CSIStorageCapacity
	// objects, so that the scheduler does not hear of free capacity.
	ReasonRefused = "CapacityRefused"
	// ReasonAllowed: that is over.
	ReasonAllowed = "CapacityAllowed"
)

// Reporter emits events about the requests that the API server refuses: on the owner of the objects or, without
// an owner, on each affected StorageClass. Each refusal is reported once, also on classes that are created
// while it lasts.
type Reporter struct {
	cfg      Config
	recorder record.EventRecorder

	mu sync.Mutex
	// refused is the current refusal, or nil.
	refused error
	// reported has the objects that got a warning.
	reported map[types.UID]*v1.ObjectReference
}

// NewReporter returns a Reporter, whose Report method is meant for cfg.Report. The caller starts the
// StorageClass informer.
func NewReporter(cfg Config, recorder record.EventRecorder) (*Reporter, error) {
	r := &Reporter{cfg: cfg, recorder: recorder, reported: map[types.UID]*v1.ObjectReference{}}
	if cfg.Owner != nil {
		return r, nil
	}
	_, err := cfg.Classes.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    r.onClass,
		UpdateFunc: func(_, obj any) { r.onClass(obj) },
		DeleteFunc: r.onClassGone,
	})
	if err != nil {
		return nil, fmt.Errorf("watching storage classes: %w", err)
	}
	return r, nil
}

// Report receives the current refusal, or nil once it has cleared.
func (r *Reporter) Report(refused error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refused = refused
	if refused == nil {
		for _, object := range sorted(r.reported) {
			r.recorder.Event(object, v1.EventTypeNormal, ReasonAllowed, "Publishing storage capacity again")
		}
		clear(r.reported)
		return
	}
	for _, object := range r.targets() {
		r.warn(object)
	}
}

// targets returns the objects that get the events.
func (r *Reporter) targets() []*v1.ObjectReference {
	if o := r.cfg.Owner; o != nil {
		return []*v1.ObjectReference{{APIVersion: o.APIVersion, Kind: o.Kind, Namespace: r.cfg.Namespace, Name: o.Name, UID: o.UID}}
	}
	var all []*v1.ObjectReference
	// onClass handles classes that the informer receives later.
	for _, obj := range r.cfg.Classes.Informer().GetStore().List() {
		if class, ok := obj.(*storagev1.StorageClass); ok && r.cfg.publishes(class) {
			all = append(all, classRef(class))
		}
	}
	slices.SortFunc(all, byName)
	return all
}

func classRef(class *storagev1.StorageClass) *v1.ObjectReference {
	return &v1.ObjectReference{APIVersion: storagev1.SchemeGroupVersion.String(), Kind: "StorageClass", Name: class.Name, UID: class.UID}
}

// warn emits the current refusal. The caller holds mu.
func (r *Reporter) warn(object *v1.ObjectReference) {
	r.reported[object.UID] = object
	r.recorder.Eventf(object, v1.EventTypeWarning, ReasonRefused, "Cannot publish storage capacity: %v", r.refused)
}

// onClass warns about a class that has no warning yet.
func (r *Reporter) onClass(obj any) {
	class, ok := obj.(*storagev1.StorageClass)
	if !ok || !r.cfg.publishes(class) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refused != nil && r.reported[class.UID] == nil {
		r.warn(classRef(class))
	}
}

func (r *Reporter) onClassGone(obj any) {
	if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		obj = gone.Obj
	}
	if class, ok := obj.(*storagev1.StorageClass); ok {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.reported, class.UID)
	}
}

// sorted are the objects by their names.
func sorted(objects map[types.UID]*v1.ObjectReference) []*v1.ObjectReference {
	all := make([]*v1.ObjectReference, 0, len(objects))
	for _, object := range objects {
		all = append(all, object)
	}
	slices.SortFunc(all, byName)
	return all
}

func byName(a, b *v1.ObjectReference) int { return cmp.Compare(a.Name, b.Name) }
