package topology

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// Source provides the segments of a driver, and notifies subscribers of changes.
type Source struct {
	builder         *Builder
	nodes, csiNodes cache.SharedIndexInformer
}

// NewSource returns a Source for a Builder and the informers behind its listers.
func NewSource(builder *Builder, nodes, csiNodes cache.SharedIndexInformer) (*Source, error) {
	if builder == nil || nodes == nil || csiNodes == nil {
		return nil, errors.New("topology source: the builder and both informers must be set")
	}
	return &Source{builder: builder, nodes: nodes, csiNodes: csiNodes}, nil
}

// Segments calls Builder.Segments.
func (s *Source) Segments() ([]Segment, error) { return s.builder.Segments() }

// HasSynced reports whether both informers have synced.
func (s *Source) HasSynced() bool { return s.nodes.HasSynced() && s.csiNodes.HasSynced() }

// Subscribe calls changed whenever the segments may have changed, but not for node heartbeats. changed must
// not block. Subscribe fails if an informer has stopped.
func (s *Source) Subscribe(changed func()) (unsubscribe func(), err error) {
	_, unsubscribe, err = kube.Handlers{
		s.nodes: handler(changed, func(a, b *v1.Node) bool { return maps.Equal(a.Labels, b.Labels) }),
		s.csiNodes: handler(changed, func(a, b *storagev1.CSINode) bool {
			return slices.Equal(s.builder.keysOf(a), s.builder.keysOf(b))
		}),
	}.Add()
	if err != nil {
		return nil, fmt.Errorf("watching nodes and CSINodes for their topology: %w", err)
	}
	return unsubscribe, nil
}

// handler calls changed for every event except an update between equal objects.
func handler[T any](changed func(), equal func(a, b *T) bool) cache.ResourceEventHandler {
	return kube.OnChange(func(before, after *T) {
		if before == nil || after == nil || !equal(before, after) {
			changed()
		}
	})
}

// Fixed is a source whose segments never change: for one node, or, with the zero
// Segment, for a driver without topology.
type Fixed []Segment

// Segments returns the sorted, distinct segments.
func (f Fixed) Segments() ([]Segment, error) { return distinct(slices.Clone(f)), nil }

// HasSynced is always true.
func (Fixed) HasSynced() bool { return true }

// Subscribe does nothing.
func (Fixed) Subscribe(func()) (unsubscribe func(), err error) { return func() {}, nil }
