package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"

	"github.com/ha-sidecar/ha-sidecar/localcluster/internal/network"
)

// Files in the directory of a cluster with real nodes.
const (
	networkLink  = "network"
	egressSocket = "egress.sock"
	egressFile   = "egress.yaml"
	// optionsFile exists only if the nodes run the control plane. It has the options of "localcluster up".
	optionsFile = "options.json"
)

const egressConfig = `apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections:
- name: cluster
  connection: {proxyProtocol: HTTPConnect, transport: {uds: {udsName: %s}}}
`

// serveNetwork makes the network for real nodes and connects it to the API server, until ctx ends.
func serveNetwork(ctx context.Context, l layout, p ports) error {
	n, err := createNetwork(ctx, l)
	if err != nil {
		return err
	}
	return errors.Join(
		writeFile(l.path(egressFile), fmt.Appendf(nil, egressConfig, strconv.Quote(l.path(egressSocket)))),
		n.RelayToNodes(ctx, l.path(egressSocket)),
		n.RelayToAPIServer(ctx, fmt.Sprintf("%s:%d", loopback, p[APIServer])),
	)
}

// createNetwork makes the network for real nodes, which Join finds until ctx ends.
func createNetwork(ctx context.Context, l layout) (*network.Network, error) {
	n, err := network.Create()
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, n.Close)

	for _, name := range []string{networkLink, egressSocket, optionsFile} {
		if err := os.Remove(l.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("removing what an earlier run left: %w", err)
		}
	}
	return n, os.Symlink(n.Path(), l.path(networkLink))
}

// Membership is what a real node needs to join a cluster.
type Membership struct {
	Network *network.Network
	// Kubeconfig authenticates as the node. CA signs the API server's client certificate.
	Kubeconfig, CA []byte
	// ControlPlane is nil unless the node runs a part of the control plane.
	ControlPlane *ControlPlane
}

// Join returns a node's membership in the cluster that runs in dir.
func Join(dir, node string, port network.Port) (m Membership, err error) {
	l := layout(dir)
	if m.Network, err = network.Open(l.path(networkLink)); err != nil {
		return m, fmt.Errorf("%w; start the cluster with localcluster up --real-nodes --dir %s", err, dir)
	}
	ca, err := loadAuthority(l.pki("ca.crt"), l.pki("ca.key"))
	if err != nil {
		return m, err
	}
	m.CA = ca.pem

	if m.ControlPlane, err = controlPlaneOf(l, ca, port); err != nil {
		return m, err
	}

	server := "https://" + network.APIServer.String()
	if m.ControlPlane != nil {
		server = nodePorts.url(APIServer)
	}
	m.Kubeconfig, err = ca.kubeconfig(server, "system:node:"+node, "system:nodes")
	return m, err
}
