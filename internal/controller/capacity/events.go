package capacity

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// Reasons of events.
const (
	// ReasonRefused means that capacity is not published, because the API server refuses a request.
	ReasonRefused = "CapacityRefused"
	// ReasonAllowed means that capacity is published again.
	ReasonAllowed = "CapacityAllowed"
	// ReasonUnsupported means that the CSIDriver makes the scheduler wait for capacity that the driver
	// cannot report.
	ReasonUnsupported = "CapacityUnsupported"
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
	reported events.Dedup[types.UID, *v1.ObjectReference]
}

// NewReporter returns a Reporter, whose Report method is meant for cfg.Report. The caller starts the
// StorageClass informer.
func NewReporter(cfg Config, recorder record.EventRecorder) (*Reporter, error) {
	r := &Reporter{cfg: cfg, recorder: recorder}
	if cfg.Owner != nil {
		return r, nil
	}

	_, err := cfg.Classes.Informer().AddEventHandler(kube.OnChange(r.onClass))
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
		var warned []*v1.ObjectReference
		r.reported.ForgetFunc(func(_ types.UID, object *v1.ObjectReference) bool {
			warned = append(warned, object)
			return true
		})
		slices.SortFunc(warned, byName)
		for _, object := range warned {
			r.recorder.Event(object, v1.EventTypeNormal, ReasonAllowed, "Publishing storage capacity again")
		}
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
	r.reported.Changed(object.UID, object)
	r.recorder.Eventf(object, v1.EventTypeWarning, ReasonRefused, "Cannot publish storage capacity: %v", r.refused)
}

// onClass warns about a class that has no warning yet.
func (r *Reporter) onClass(before, after *storagev1.StorageClass) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if after == nil {
		r.reported.Forget(before.UID)
		return
	}

	_, warned := r.reported.Last(after.UID)
	if !warned && r.refused != nil && r.cfg.publishes(after) {
		r.warn(classRef(after))
	}
}

func byName(a, b *v1.ObjectReference) int { return cmp.Compare(a.Name, b.Name) }
