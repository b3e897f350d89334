package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/localcluster/internal/network"
)

const (
	// proxy runs only on the nodes of the control plane.
	proxy = "kube-proxy"

	etcdPeerPort = 2380
)

// nodeLayout is on a node's disk, so that etcd's data outlives a boot.
const nodeLayout layout = "/var/lib/control-plane"

// nodePorts are Kubernetes' usual ports. They are free, because each node has its own network namespace.
var nodePorts = ports{Etcd: 2379, APIServer: 6443, ControllerManager: 10257, Scheduler: 10259}

// ControlPlane is the part of the control plane that one real node runs.
type ControlPlane struct {
	// Programs has, by path on the node, the path of each program on this machine.
	Programs map[string]string
	// Files has the credentials by path on the node.
	Files map[string][]byte
	// Servers are the commands of etcd and kube-apiserver. Clients are those that need the API server.
	Servers, Clients [][]string
}

// upOnNodes serves a cluster whose real nodes run the control plane, until ctx ends. The administrator's kubeconfig
// works once most of those nodes have booted.
func upOnNodes(ctx context.Context, l layout, o Options, p ports, out io.Writer) error {
	if _, err := FindProgram(proxy); err != nil {
		return fmt.Errorf("--control-plane-nodes needs %s, which make kubelet provides: %w", proxy, err)
	}

	n, err := createNetwork(ctx, l)
	if err != nil {
		return err
	}

	options, err := json.Marshal(o)
	if err != nil {
		return fmt.Errorf("encoding the options for the nodes: %w", err)
	}
	if err := writeFile(l.path(optionsFile), options); err != nil {
		return err
	}

	address := fmt.Sprintf("%s:%d", loopback, p[APIServer])
	if err := n.RelayToControlPlane(ctx, address, network.Port(o.ControlPlaneNodes), uint16(nodePorts[APIServer])); err != nil {
		return err
	}

	kubeconfig, err := publishKubeconfig(l, o)
	if err != nil {
		return err
	}
	_, _ = fmt.Fprintf(out, "localcluster is ready for node-1 to node-%d to boot: kubeconfig %s\n", o.ControlPlaneNodes, kubeconfig)

	<-ctx.Done()
	return nil
}

// controlPlaneOf returns what the node at the port runs of the control plane, or nil.
func controlPlaneOf(l layout, ca *authority, port network.Port) (*ControlPlane, error) {
	content, err := os.ReadFile(l.path(optionsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("reading the cluster's options: %w", err)
	}

	var o Options
	if err := json.Unmarshal(content, &o); err != nil {
		return nil, fmt.Errorf("decoding the cluster's options: %w", err)
	}
	if int(port) > o.ControlPlaneNodes {
		return nil, nil
	}

	c := &ControlPlane{
		Servers: [][]string{commandOnNode(Etcd, o, port), commandOnNode(APIServer, o, port)},
		Clients: [][]string{commandOnNode(ControllerManager, o, port), commandOnNode(Scheduler, o, port), proxyCommand()},
	}
	if c.Programs, err = programsOnNode(); err != nil {
		return nil, err
	}
	c.Files, err = credentialsOnNode(l, ca)
	return c, err
}

func pathOnNode(program string) string { return "/opt/" + program }

func programsOnNode() (map[string]string, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("finding the binary to run etcd from: %w", err)
	}

	programs := map[string]string{pathOnNode(Etcd): self}
	for _, name := range []string{APIServer, ControllerManager, Scheduler, proxy} {
		if programs[pathOnNode(name)], err = FindProgram(name); err != nil {
			return nil, err
		}
	}
	return programs, nil
}

// credentialsOnNode returns the cluster's certificates and keys, and kubeconfigs for the node's own API server.
func credentialsOnNode(l layout, ca *authority) (map[string][]byte, error) {
	entries, err := os.ReadDir(l.path("pki"))
	if err != nil {
		return nil, fmt.Errorf("listing the cluster's certificates: %w", err)
	}

	files := map[string][]byte{}
	for _, entry := range entries {
		if files[nodeLayout.pki(entry.Name())], err = os.ReadFile(l.pki(entry.Name())); err != nil {
			return nil, fmt.Errorf("reading the cluster's certificates: %w", err)
		}
	}

	for _, client := range []string{ControllerManager, Scheduler, proxy} {
		if files[nodeLayout.kubeconfig(client)], err = ca.kubeconfig(nodePorts.url(APIServer), "system:"+client); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// commandOnNode returns the command of a component on the node at the port.
func commandOnNode(component string, o Options, port network.Port) []string {
	command := []string{pathOnNode(component)}
	if component == Etcd {
		// The program is localcluster.
		command = append(command, Etcd)
	}

	// An API server on a node reaches the kubelets without the relay that RealNodes would configure.
	usual := arguments(component, nodeLayout, Options{FeatureGates: o.FeatureGates, Fsync: o.Fsync}, nodePorts)
	return slices.Concat(command, usual, memberArguments(component, o.ControlPlaneNodes, port), o.Args[component])
}

// memberArguments override the arguments that suit only a control plane with one of each component.
func memberArguments(component string, nodes int, port network.Port) []string {
	switch component {
	case Etcd:
		var members []string
		for i := range nodes {
			peer := network.Port(i + 1)
			members = append(members, memberName(peer)+"="+peerURL(peer))
		}

		return []string{
			"--name=" + memberName(port),
			"--listen-peer-urls=" + peerURL(port),
			"--initial-advertise-peer-urls=" + peerURL(port),
			"--initial-cluster=" + strings.Join(members, ","),
			// These are etcd's defaults. At this level it logs its elections.
			"--heartbeat-interval=100",
			"--election-timeout=1000",
			"--log-level=info",
		}
	case APIServer:
		return []string{"--bind-address=0.0.0.0", "--advertise-address=" + port.Address().String(), "--endpoint-reconciler-type=lease"}
	default:
		return []string{"--leader-elect=true"}
	}
}

func memberName(port network.Port) string { return fmt.Sprintf("node-%d", port) }

// peerURL has no TLS, because only the nodes and their pods are on the bridge.
func peerURL(port network.Port) string {
	return fmt.Sprintf("http://%s:%d", port.Address(), etcdPeerPort)
}

func proxyCommand() []string {
	return []string{
		pathOnNode(proxy),
		"--kubeconfig=" + nodeLayout.kubeconfig(proxy),
		"--proxy-mode=nftables",
		// The size of the conntrack table is a setting of the whole machine, so kube-proxy must leave it alone.
		"--conntrack-max-per-core=0",
		// Lowering the score takes a capability that a container around this machine may lack.
		"--oom-score-adj=0",
	}
}

// CheckReady returns nil if the node's API server is ready. It works only on that node.
func (c *ControlPlane) CheckReady(ctx context.Context) error {
	get, err := getter(nodeLayout.kubeconfig(Scheduler))
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return get(nodePorts.url(APIServer) + "/readyz")(ctx)
}
