package virtualnode

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/retry"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/csinode"
)

// registerDriver waits for a driver, and keeps it registered in the CSINode until ctx ends.
func (a *Agent) registerDriver(ctx context.Context, client *csinode.Client) {
	var info csinode.Info
	known := retry.Until(ctx, a.cfg.Clock, "CSI driver does not answer yet, will retry", func(ctx context.Context) (err error) {
		info, err = client.Describe(ctx)
		return err
	})
	if !known {
		return
	}
	// Existing mounts can now be unmounted, even without the API server.
	a.drivers.Add(csinode.Driver{Client: client, Info: info})
	select {
	case <-a.loops.Registered():
	case <-ctx.Done():
		return
	}
	ticker := a.cfg.Clock.NewTicker(csiNodeCheck)
	defer ticker.Stop()
	for reported := false; ; {
		registered := retry.Until(ctx, a.cfg.Clock, "Registering the CSI driver failed, will retry", func(ctx context.Context) error {
			a.csiNode.Lock()
			defer a.csiNode.Unlock()
			return a.registerCSINode(ctx, info)
		})
		if registered && !reported {
			reported = true
			klog.FromContext(ctx).Info("Registered the CSI driver", "driver", info.Name, "nodeID", info.NodeID, "endpoint", client.Endpoint())
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C():
		}
	}
}

// csiNodeCheck is how often the registration is checked. A deleted Node's CSINode may be garbage-collected
// after the Node has registered again.
const csiNodeCheck = 10 * time.Second

// registerCSINode adds the driver to the CSINode, and its topology to the node's labels.
func (a *Agent) registerCSINode(ctx context.Context, info csinode.Info) error {
	ctx, cancel := context.WithTimeout(ctx, a.cfg.APITimeout)
	defer cancel()
	node, err := a.labelTopology(ctx, info)
	if err != nil {
		return err
	}
	csiNodes := a.cfg.Client.StorageV1().CSINodes()
	current, err := csiNodes.Get(ctx, a.cfg.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		current = &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{
			Name: a.cfg.Name, OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}},
		}}
		current.Spec.Drivers = withDriver(nil, csiNodeDriver(info))
		_, err = csiNodes.Create(ctx, current, metav1.CreateOptions{})
		return wrap("creating CSINode", err)
	}
	if err != nil {
		return fmt.Errorf("reading CSINode: %w", err)
	}
	drivers := withDriver(current.Spec.Drivers, csiNodeDriver(info))
	if equality.Semantic.DeepEqual(drivers, current.Spec.Drivers) {
		return nil
	}
	// Entries are immutable, so remove the old one first.
	if without := withoutDriver(current.Spec.Drivers, info.Name); len(without) < len(current.Spec.Drivers) {
		current.Spec.Drivers = without
		if current, err = csiNodes.Update(ctx, current, metav1.UpdateOptions{}); err != nil {
			return fmt.Errorf("removing the old entry of driver %s from CSINode: %w", info.Name, err)
		}
	}
	current.Spec.Drivers = drivers
	_, err = csiNodes.Update(ctx, current, metav1.UpdateOptions{})
	return wrap("updating CSINode", err)
}

func wrap(what string, err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

func csiNodeDriver(info csinode.Info) storagev1.CSINodeDriver {
	d := storagev1.CSINodeDriver{Name: info.Name, NodeID: info.NodeID, TopologyKeys: slices.Sorted(maps.Keys(info.Topology))}
	if info.MaxVolumes > 0 {
		d.Allocatable = &storagev1.VolumeNodeResources{Count: new(int32(info.MaxVolumes))}
	}
	return d
}

// withDriver returns a copy of list with d added or replaced.
func withDriver(list []storagev1.CSINodeDriver, d storagev1.CSINodeDriver) []storagev1.CSINodeDriver {
	out := slices.Clone(list)
	if i := slices.IndexFunc(out, func(o storagev1.CSINodeDriver) bool { return o.Name == d.Name }); i >= 0 {
		out[i] = d
		return out
	}
	return append(out, d)
}

func withoutDriver(list []storagev1.CSINodeDriver, name string) []storagev1.CSINodeDriver {
	return slices.DeleteFunc(slices.Clone(list), func(o storagev1.CSINodeDriver) bool { return o.Name == name })
}

// labelTopology adds the driver's topology to the node's labels. As in the kubelet, a conflicting label is
// kept and fails the registration, because the scheduler would misplace the node.
func (a *Agent) labelTopology(ctx context.Context, info csinode.Info) (*v1.Node, error) {
	nodes := a.cfg.Client.CoreV1().Nodes()
	node, err := nodes.Get(ctx, a.cfg.Name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("reading the node: %w", err)
	}
	missing, err := missingLabels(node.Labels, info)
	if err != nil {
		return nil, err
	}
	if len(missing) == 0 {
		return node, nil
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"labels": missing}})
	if err != nil {
		return nil, fmt.Errorf("encoding the topology of driver %s: %w", info.Name, err)
	}
	node, err = nodes.Patch(ctx, a.cfg.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
	return node, wrap("labelling the node with the topology of driver "+info.Name, err)
}

// missingLabels are the labels that the node lacks.
func missingLabels(labels map[string]string, info csinode.Info) (map[string]string, error) {
	missing := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(info.Topology)) {
		value := info.Topology[key]
		is, labelled := labels[key]
		switch {
		case !labelled:
			missing[key] = value
		case is != value:
			return nil, fmt.Errorf("the node's label %s is %q, but driver %s reports %q: correct the label or the driver's topology",
				key, is, info.Name, value)
		}
	}
	return missing, nil
}
