package rig

import (
	"context"
	"encoding/json"
	"fmt"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const networkFenceSecret = "storage"

// NetworkFenceParameters are those of a StorageClass whose volumes kubernetes-csi-addons can fence.
func NetworkFenceParameters() map[string]string {
	const prefix = "csi.storage.k8s.io/controller-expand-secret-"
	return map[string]string{"context/" + volume.ClusterParameter: storageCluster, prefix + "name": networkFenceSecret, prefix + "namespace": Namespace}
}

// CreateNetworkFenceSecret creates the Secret that NetworkFenceParameters name.
func (r *Rig) CreateNetworkFenceSecret(ctx context.Context) error {
	secret := &v1.Secret{ObjectMeta: metav1.ObjectMeta{Name: networkFenceSecret}}
	if _, err := r.Client.CoreV1().Secrets(Namespace).Create(ctx, secret, metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("creating Secret %s: %w", secret.Name, err)
	}
	return nil
}

// PublishAddress writes the one address that kubernetes-csi-addons would have sampled, after InstallCSIAddons.
func (n *Node) PublishAddress(ctx context.Context, address string) error {
	api, client := fenceaddress.Nodes.GroupVersion(), n.rig.Dynamic
	nodes, meta := client.Resource(fenceaddress.Nodes).Namespace(Namespace), map[string]any{"name": n.Name}
	_, err := client.Resource(api.WithResource("networkfenceclasses")).Create(ctx, &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": api.String(), "kind": "NetworkFenceClass", "metadata": meta,
		"spec": map[string]any{"provisioner": Driver, "parameters": map[string]any{volume.ClusterParameter: storageCluster}},
	}}, metav1.CreateOptions{})
	if err == nil {
		_, err = nodes.Create(ctx, &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": api.String(), "kind": "CSIAddonsNode", "metadata": meta,
			"spec": map[string]any{"driver": map[string]any{"name": Driver, "nodeID": n.Name, "endpoint": "pod://absent." + Namespace + ":1"}},
		}}, metav1.CreateOptions{})
	}
	if err == nil {
		const status = `{"status":{"networkFenceClientStatus":[{"networkFenceClassName":%q,"ClientDetails":[{"id":"one","cidrs":["%s/32"]}]}]}}`
		_, err = nodes.Patch(ctx, n.Name, types.MergePatchType, fmt.Appendf(nil, status, n.Name, address), metav1.PatchOptions{}, "status")
	}
	if err != nil {
		return fmt.Errorf("publishing an address of %s: %w", n.Name, err)
	}
	return nil
}

// ReportInterfaces writes what a node monitor would report in this boot, if virtual nodes had interfaces of their own.
func (n *Node) ReportInterfaces(ctx context.Context, addresses ...string) error {
	network := &volume.NodeNetwork{BootID: n.rig.Node(n.Name).Status.NodeInfo.BootID, Interfaces: addresses}
	report, err := json.Marshal(volume.NodeReport{Time: metav1.NowMicro(), Network: network})
	if err == nil {
		patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, volume.NodeReportKey("interfaces"), report)
		_, err = n.rig.Client.StorageV1().CSINodes().Patch(ctx, n.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	if err != nil {
		return fmt.Errorf("reporting the interfaces of %s: %w", n.Name, err)
	}
	return nil
}
