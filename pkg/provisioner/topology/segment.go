package topology

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Segment is a set of topology labels. It is comparable, so it can be a map key. The zero Segment has no
// labels and matches all nodes.
type Segment struct {
	// canonical is "key=value,key=value", sorted by key. Valid labels contain neither "=" nor ",", but a
	// driver may send them, so they are escaped.
	canonical string
}

var (
	escape   = strings.NewReplacer("%", "%25", "=", "%3D", ",", "%2C")
	unescape = strings.NewReplacer("%25", "%", "%3D", "=", "%2C", ",")
)

// SegmentOf returns the segment with these labels.
func SegmentOf(labels map[string]string) Segment {
	var s strings.Builder
	for i, key := range slices.Sorted(maps.Keys(labels)) {
		if i > 0 {
			s.WriteByte(',')
		}
		s.WriteString(escape.Replace(key))
		s.WriteByte('=')
		s.WriteString(escape.Replace(labels[key]))
	}
	return Segment{canonical: s.String()}
}

// String returns "key=value,key=value", sorted by key.
func (s Segment) String() string { return s.canonical }

// Labels returns the labels in a new map.
func (s Segment) Labels() map[string]string {
	labels := map[string]string{}
	if s.canonical == "" {
		return labels
	}

	for pair := range strings.SplitSeq(s.canonical, ",") {
		key, value, _ := strings.Cut(pair, "=")
		labels[unescape.Replace(key)] = unescape.Replace(value)
	}
	return labels
}

// Topology returns the CSI message, or nil for the zero Segment.
func (s Segment) Topology() *csi.Topology {
	if s.canonical == "" {
		return nil
	}
	return &csi.Topology{Segments: s.Labels()}
}

// NodeSelector selects the nodes in the segment. For the zero Segment it is empty, because a nil selector
// would select nothing.
func (s Segment) NodeSelector() *metav1.LabelSelector {
	if s.canonical == "" {
		return &metav1.LabelSelector{}
	}
	return &metav1.LabelSelector{MatchLabels: s.Labels()}
}

// distinct sorts and deduplicates in place.
func distinct(segments []Segment) []Segment {
	slices.SortFunc(segments, func(a, b Segment) int { return cmp.Compare(a.canonical, b.canonical) })
	return slices.Compact(segments)
}

// topologies converts segments to CSI messages, rotated to start at first.
func topologies(segments []Segment, first int) []*csi.Topology {
	out := make([]*csi.Topology, 0, len(segments))
	for i := range segments {
		out = append(out, segments[(first+i)%len(segments)].Topology())
	}
	return out
}

// within reports whether a node with these labels is in the segment.
func within(labels map[string]string, s Segment) bool {
	for key, value := range s.Labels() {
		if have, ok := labels[key]; !ok || have != value {
			return false
		}
	}
	return true
}

// joined lists the first few segments, for an error message.
func joined(segments []Segment) string {
	const most = 10
	var names []string
	for _, s := range segments[:min(most, len(segments))] {
		names = append(names, s.String())
	}
	if len(segments) > most {
		names = append(names, "...")
	}
	return strings.Join(names, "; ")
}
