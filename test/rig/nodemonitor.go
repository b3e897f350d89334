package rig

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// nodeMonitor is the name of the node monitor's container.
const nodeMonitor = "ha-sidecar-node-monitor"

// startNodeMonitors starts the node monitor beside each node's driver, if the chart runs it.
func (r *Rig) startNodeMonitors(ctx context.Context) error {
	if r.chart.monitor == nil {
		return nil
	}
	r.Users = append(r.Users, accountUser(r.MonitorAccount()))
	for _, n := range r.Nodes {
		if err := n.StartMonitor(ctx); err != nil {
			return err
		}
	}
	return nil
}

// StartMonitor starts the node's monitor as the chart's DaemonSet would: its flags, and a
// token that names the node.
func (n *Node) StartMonitor(ctx context.Context, extra ...string) (err error) {
	r := n.rig
	kubeconfig, err := r.Cluster.ServiceAccountKubeconfigOn(ctx, n.Name, SidecarNamespace, r.chart.monitor.ServiceAccountName)
	if err != nil {
		return err
	}
	// All nodes share the machine's ports.
	args := slices.DeleteFunc(slices.Clone(r.chart.monitor.Containers[0].Args), func(arg string) bool {
		return strings.HasPrefix(arg, "--http-endpoint=")
	})
	args = append(args, "--kubeconfig="+kubeconfig, "--kubelet-dir="+filepath.Join(r.cfg.Dir, n.Name), "--csi-address="+n.csiSocket(Driver))
	n.Monitor, err = r.startWithEnv(ctx, n.Name+"-monitor", r.release.Program, "", []string{"NODE_NAME=" + n.Name}, append(args, extra...)...)
	return err
}

// MonitorAccount is the ServiceAccount of the node monitors.
func (r *Rig) MonitorAccount() string { return r.chart.monitor.ServiceAccountName }

// Report returns the latest report of the node's monitor.
func (n *Node) Report(ctx context.Context) (volume.NodeReport, error) {
	csiNode, err := n.rig.Client.StorageV1().CSINodes().Get(ctx, n.Name, metav1.GetOptions{})
	if err != nil {
		return volume.NodeReport{}, err
	}
	return volume.ParseNodeReport(csiNode.Annotations[volume.NodeReportKey(Driver)])
}
