package topology

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// NodeAffinity converts Volume.accessible_topology to a PersistentVolume's node affinity, with one term for
// each distinct topology and sorted keys. It skips topologies without segments, which the API server would
// reject, and returns nil if none remains.
func NodeAffinity(accessible []*csi.Topology) *v1.VolumeNodeAffinity {
	var segments []Segment
	for _, t := range accessible {
		if len(t.GetSegments()) > 0 {
			segments = append(segments, SegmentOf(t.GetSegments()))
		}
	}
	if len(segments) == 0 {
		return nil
	}

	selector := &v1.NodeSelector{}
	for _, s := range distinct(segments) {
		labels := s.Labels()
		var term v1.NodeSelectorTerm
		for _, key := range slices.Sorted(maps.Keys(labels)) {
			term.MatchExpressions = append(term.MatchExpressions, v1.NodeSelectorRequirement{
				Key: key, Operator: v1.NodeSelectorOpIn, Values: []string{labels[key]},
			})
		}
		selector.NodeSelectorTerms = append(selector.NodeSelectorTerms, term)
	}
	return &v1.VolumeNodeAffinity{Required: selector}
}

// Check rejects an accessible_topology whose keys or values are not valid labels. The API server would never
// accept the PersistentVolume.
func Check(accessible []*csi.Topology) error {
	var errs []error
	for _, t := range accessible {
		for _, key := range slices.Sorted(maps.Keys(t.GetSegments())) {
			for _, problem := range content.IsLabelKey(key) {
				errs = append(errs, fmt.Errorf("the topology key %q is not a valid label key: %s", key, problem))
			}
			for _, problem := range content.IsLabelValue(t.GetSegments()[key]) {
				errs = append(errs, fmt.Errorf("the value %q of the topology key %q is not a valid label value: %s", t.GetSegments()[key], key, problem))
			}
		}
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("the driver's reply has an accessible_topology that no node can have: %w", err)
	}
	return nil
}

// Matches reports whether the affinity admits a node with these labels. A nil affinity admits every node, and
// an invalid one admits none.
func Matches(affinity *v1.VolumeNodeAffinity, labels map[string]string) bool {
	return Matcher(affinity)(labels)
}

// Matcher is Matches for many nodes: the affinity is read once.
func Matcher(affinity *v1.VolumeNodeAffinity) func(labels map[string]string) bool {
	if affinity == nil || affinity.Required == nil {
		return func(map[string]string) bool { return true }
	}

	selector, err := nodeaffinity.NewNodeSelector(affinity.Required)
	if err != nil {
		return func(map[string]string) bool { return false }
	}
	return func(labels map[string]string) bool {
		return selector.Match(&v1.Node{ObjectMeta: metav1.ObjectMeta{Labels: labels}})
	}
}
