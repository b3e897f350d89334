package topology

import (
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
)

// ErrNodeGone is wrapped by Requirements if the selected node has no Node or CSINode, so the claim must be
// rescheduled. Other errors clear with time or a user's correction.
var ErrNodeGone = errors.New("the selected node is gone")

// Config configures a Builder.
type Config struct {
	// DriverName is the name that CSINodes give the driver.
	DriverName string
	// Strict restricts a volume to the segment of its selected node (--strict-topology).
	Strict bool
	// Immediate passes all segments of the cluster for a claim without a selected node (--immediate-topology).
	// Otherwise such a claim has requirements only if its class has allowedTopologies.
	Immediate bool
	Nodes     corelisters.NodeLister
	CSINodes  storagelisters.CSINodeLister
}

// Builder builds requirements for one driver. It is safe for concurrent use.
type Builder struct{ cfg Config }

// New validates the config and returns a Builder.
func New(cfg Config) (*Builder, error) {
	switch {
	case cfg.DriverName == "":
		return nil, errors.New("topology config: DriverName must be set")
	case cfg.Nodes == nil || cfg.CSINodes == nil:
		return nil, errors.New("topology config: Nodes and CSINodes must be set")
	}
	return &Builder{cfg: cfg}, nil
}

// keysOf returns a sorted copy of the topology keys that the driver has registered on a node.
func (b *Builder) keysOf(node *storagev1.CSINode) []string {
	for i := range node.Spec.Drivers {
		if driver := &node.Spec.Drivers[i]; driver.Name == b.cfg.DriverName {
			keys := slices.Clone(driver.TopologyKeys)
			slices.Sort(keys)
			return slices.Compact(keys)
		}
	}
	return nil
}

// segmentOf returns the node's labels for the keys, and the keys that have no label.
func segmentOf(node *v1.Node, keys []string) (segment map[string]string, missing []string) {
	segment = make(map[string]string, len(keys))
	for _, key := range keys {
		value, ok := node.Labels[key]
		if !ok {
			missing = append(missing, key)
			continue
		}
		segment[key] = value
	}
	return segment, missing
}

// selected returns the keys of the selected node and its segment.
func (b *Builder) selected(name string) (keys []string, segment map[string]string, err error) {
	node, err := b.cfg.Nodes.Get(name)
	if apierrors.IsNotFound(err) {
		return nil, nil, fmt.Errorf("node %q was selected for the claim and does not exist: %w", name, ErrNodeGone)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("getting the selected node %q: %w", name, err)
	}

	csiNode, err := b.cfg.CSINodes.Get(name)
	if apierrors.IsNotFound(err) {
		return nil, nil, fmt.Errorf("CSINode %q of the node selected for the claim does not exist: %w", name, ErrNodeGone)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("getting the CSINode of the selected node %q: %w", name, err)
	}

	keys = b.keysOf(csiNode)
	if len(keys) == 0 {
		return nil, nil, fmt.Errorf("CSINode %q has no topologyKeys for driver %q: check that the driver's node plugin runs on that node and reports accessible_topology", name, b.cfg.DriverName)
	}
	for _, key := range keys {
		if errs := content.IsLabelKey(key); len(errs) > 0 {
			return nil, nil, fmt.Errorf("CSINode %q has for driver %q the topology key %q, which is not a valid label key (%s): the driver's node plugin has to report another one", name, b.cfg.DriverName, key, errs[0])
		}
	}

	segment, missing := segmentOf(node, keys)
	if len(missing) > 0 {
		return nil, nil, fmt.Errorf("node %q lacks the labels %q that its CSINode names as topologyKeys of driver %q: the kubelet sets them when the driver registers, so restart the driver's node plugin there, or set them by hand", name, missing, b.cfg.DriverName)
	}
	return keys, segment, nil
}

// driverNode is a node where the driver has registered.
type driverNode struct {
	node *v1.Node
	// keys are the driver's topology keys on the node, if any.
	keys []string
}

// driverNodes returns the nodes where the driver has registered. It skips CSINodes whose Node is gone.
func (b *Builder) driverNodes() ([]driverNode, error) {
	csiNodes, err := b.cfg.CSINodes.List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("listing CSINodes: %w", err)
	}

	var nodes []driverNode
	for _, csiNode := range csiNodes {
		if !slices.ContainsFunc(csiNode.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == b.cfg.DriverName }) {
			continue
		}

		node, err := b.cfg.Nodes.Get(csiNode.Name)
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("getting node %q: %w", csiNode.Name, err)
		}
		nodes = append(nodes, driverNode{node: node, keys: b.keysOf(csiNode)})
	}
	return nodes, nil
}

// segmentsBy returns the segments of the nodes where all the keys are both labelled and registered by the
// driver. A label alone may belong to another component, and a volume is useless in a segment without the
// driver.
func segmentsBy(keys []string, nodes []driverNode) []Segment {
	var segments []Segment
	for _, n := range nodes {
		if slices.ContainsFunc(keys, func(key string) bool { return !slices.Contains(n.keys, key) }) {
			continue
		}
		if segment, missing := segmentOf(n.node, keys); len(missing) == 0 {
			segments = append(segments, SegmentOf(segment))
		}
	}
	return distinct(segments)
}

// Segments returns the sorted, distinct segments of the nodes with the driver. It skips a node that lacks a
// label for one of its CSINode's keys, or whose Node is gone.
func (b *Builder) Segments() ([]Segment, error) {
	nodes, err := b.driverNodes()
	if err != nil {
		return nil, err
	}

	var segments []Segment
	for _, n := range nodes {
		if segment, missing := segmentOf(n.node, n.keys); len(n.keys) > 0 && len(missing) == 0 {
			segments = append(segments, SegmentOf(segment))
		}
	}
	return distinct(segments), nil
}
