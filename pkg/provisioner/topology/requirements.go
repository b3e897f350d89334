package topology

import (
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/internal/waiting"
)

// Requirements returns the requisite and preferred segments for a claim, or nil if there are no requirements.
//
// allowed is the class's allowedTopologies. selectedNode is empty for immediate binding. Requisite is sorted
// and distinct. Preferred is the same list, rotated to the selected node's segment or to one derived from the
// claim name. An error wraps ErrNodeGone or names the incomplete object.
func (b *Builder) Requirements(claimName string, allowed []v1.TopologySelectorTerm, selectedNode string) (*csi.TopologyRequirement, error) {
	permitted, err := flatten(allowed)
	if err != nil {
		return nil, err
	}

	if selectedNode != "" {
		return b.forSelectedNode(allowed, permitted, selectedNode)
	}

	if len(allowed) == 0 && b.cfg.Immediate {
		permitted, err = b.aggregate()
		if err != nil {
			return nil, err
		}
	}

	return requirement(permitted, spread(claimName, len(permitted))), nil
}

// forSelectedNode returns the requirements for a claim with a selected node. permitted is allowed, flattened.
func (b *Builder) forSelectedNode(allowed []v1.TopologySelectorTerm, permitted []Segment, name string) (*csi.TopologyRequirement, error) {
	keys, labels, err := b.selected(name)
	if err != nil {
		return nil, err
	}

	here := SegmentOf(labels)

	// The allowedTopologies of the class decide, if they name any segment.
	requisite := permitted
	if len(permitted) == 0 {
		switch {
		case b.cfg.Strict:
			requisite = []Segment{here}
		case len(allowed) > 0:
			// All terms are empty, so there is nothing to require.
			return nil, nil
		default:
			nodes, err := b.driverNodes()
			if err != nil {
				return nil, err
			}
			// Add the selected node's own segment, because its labels may have changed since it was read.
			requisite = distinct(append(segmentsBy(keys, nodes), here))
		}
	}

	first := slices.IndexFunc(requisite, func(s Segment) bool { return within(labels, s) })
	if first < 0 {
		return nil, fmt.Errorf("the selected node %q is at %s, which none of the allowedTopologies of the class admits (%s); they may only use the keys of CSINode %q (%s): correct the class, or have another node selected", name, here, joined(permitted), name, strings.Join(keys, ", "))
	}

	if b.cfg.Strict {
		return requirement([]Segment{here}, 0), nil
	}
	return requirement(requisite, first), nil
}

// requirement builds the CSI message, with segments[first] preferred.
func requirement(segments []Segment, first int) *csi.TopologyRequirement {
	if len(segments) == 0 {
		return nil
	}
	return &csi.TopologyRequirement{Requisite: topologies(segments, 0), Preferred: topologies(segments, first)}
}

// aggregate returns all segments of the cluster, for a claim without a selected node.
//
// Nodes may have different sets of keys. Like external-provisioner it includes the segments of each set, so
// that no nodes are excluded.
func (b *Builder) aggregate() ([]Segment, error) {
	nodes, err := b.driverNodes()
	if err != nil {
		return nil, err
	}
	if len(nodes) == 0 {
		return nil, waiting.Errorf("driver %q is in no node's CSINode, so no topology is known for the volume: check that the driver's node plugin runs, and that the kubelet there has registered it", b.cfg.DriverName)
	}

	var segments []Segment
	keySets := map[string]bool{}
	for _, n := range nodes {
		if id := strings.Join(n.keys, ","); id != "" && !keySets[id] {
			keySets[id] = true
			segments = append(segments, segmentsBy(n.keys, nodes)...)
		}
	}

	if len(keySets) == 0 {
		return nil, waiting.Errorf("no CSINode has topologyKeys for driver %q: check that the driver's node plugin reports accessible_topology, or set --immediate-topology=false", b.cfg.DriverName)
	}
	if len(segments) == 0 {
		return nil, fmt.Errorf("CSINodes have the topologyKeys %q for driver %q, and no node of the driver has labels for all of them: the kubelet sets them when the driver registers, so restart the driver's node plugins, or set them by hand", slices.Sorted(maps.Keys(keySets)), b.cfg.DriverName)
	}
	return distinct(segments), nil
}

// maxSegments bounds the expansion of allowedTopologies: the product of a few long lists would exhaust memory.
const maxSegments = 10000

var errTooMany = fmt.Errorf("the allowedTopologies of the class expand to more than %d segments: name fewer values", maxSegments)

// flatten turns allowedTopologies, an OR of ANDs of ORs, into an OR of segments.
// A term without expressions selects nothing, as it does for the scheduler.
func flatten(allowed []v1.TopologySelectorTerm) ([]Segment, error) {
	var out []Segment
	expressions := false
	for _, term := range allowed {
		if len(term.MatchLabelExpressions) == 0 {
			continue
		}
		expressions = true

		product := []map[string]string{{}}
		for _, expression := range term.MatchLabelExpressions {
			var next []map[string]string
			for _, labels := range product {
				for _, value := range expression.Values {
					if have, ok := labels[expression.Key]; ok && have != value {
						continue // no node has two values for a key
					}
					more := maps.Clone(labels)
					more[expression.Key] = value
					next = append(next, more)
					if len(next) > maxSegments {
						return nil, errTooMany
					}
				}
			}
			product = next
		}

		for _, labels := range product {
			out = append(out, SegmentOf(labels))
		}
		if len(out) > maxSegments {
			return nil, errTooMany
		}
	}

	if expressions && len(out) == 0 {
		return nil, errors.New("the allowedTopologies of the class admit no node at all: a key has no values, or two expressions of a term contradict each other; correct the class")
	}
	return distinct(out), nil
}

// spread picks one of n segments for a claim, so that the claims of a StatefulSet are distributed round-robin.
//
// Such claims are named <template>-<set>-<ordinal>. The ordinal is added to a hash of the part just before it,
// so that all volumes of a pod share a segment. Other claims use a hash of the whole name. The hash is
// external-provisioner's 32-bit FNV-1, so that existing sets continue their sequence.
func spread(claimName string, n int) int {
	if n == 0 {
		return 0
	}

	name := claimName
	ordinal := uint32(0)
	if prefix, suffix, found := strings.CutLast(claimName, "-"); found {
		if number, err := strconv.ParseUint(suffix, 10, 32); err == nil {
			name = prefix[strings.LastIndexByte(prefix, '-')+1:]
			ordinal = uint32(number)
		}
	}

	hash := fnv.New32()
	_, _ = hash.Write([]byte(name)) // it never fails
	return int(hash.Sum32()+ordinal) % n
}
