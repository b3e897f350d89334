// Package network is the network of the real nodes: a bridge in a namespace of its own, with no route out.
// The control plane stays on the machine's loopback interface, and two relays connect it to the bridge.
// If the nodes run the control plane instead, one relay leads from that interface to their API servers.
// The kernel removes all of it when the last process that uses it ends.
package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

const bridge = "cluster0"

var (
	// APIServer is the address of the Service "kubernetes". The bridge has it, so no kube-proxy is needed.
	APIServer = netip.MustParseAddrPort("10.96.0.1:443")
	// Pods contains the pod range of every node.
	Pods = netip.MustParsePrefix("10.78.0.0/16")
	// Nodes contains the address of every node.
	Nodes   = gateway.Masked()
	gateway = netip.MustParsePrefix("10.77.0.1/24")
)

// Network is a handle of the bridge's namespace.
type Network struct{ namespace netns.NsHandle }

// Create makes a namespace with the bridge in it.
func Create() (*Network, error) {
	n := &Network{namespace: netns.None()}
	err := onDisposableThread(func() (err error) {
		if n.namespace, err = netns.New(); err != nil {
			return fmt.Errorf("%w; real nodes need root", err)
		}
		// Without an address of its own, a bridge takes that of a port, and changes it when the port goes.
		link := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: bridge, HardwareAddr: hardwareAddress(gateway.Addr())}}
		if err := netlink.LinkAdd(link); err != nil {
			return err
		}
		return errors.Join(
			bringUp(bridge, gateway, netip.PrefixFrom(APIServer.Addr(), 32)),
			bringUp("lo"),
			os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o600),
		)
	})
	if err != nil {
		n.Close()
		return nil, fmt.Errorf("making the network of the nodes: %w", err)
	}
	return n, nil
}

// Path is where other processes can open the network while this one runs.
func (n *Network) Path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), int(n.namespace)) }

// Open opens the network that another process has created.
func Open(path string) (*Network, error) {
	namespace, err := netns.GetFromPath(path)
	if err != nil {
		return nil, fmt.Errorf("opening the network of the nodes: %w", err)
	}
	return &Network{namespace: namespace}, nil
}

// Close releases the handle.
func (n *Network) Close() { _ = n.namespace.Close() }

// inside calls f in a network namespace. Sockets that f opens stay there.
func inside(namespace netns.NsHandle, f func() error) error {
	return onDisposableThread(func() error {
		if err := netns.Set(namespace); err != nil {
			return fmt.Errorf("entering a network namespace: %w", err)
		}
		return f()
	})
}

// onDisposableThread calls f on a thread that ends afterwards, so f may change the thread's namespaces.
func onDisposableThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		done <- f()
	}()
	return <-done
}

func bringUp(name string, addresses ...netip.Prefix) error {
	link, err := netlink.LinkByName(name)
	if err != nil {
		return fmt.Errorf("finding interface %s: %w", name, err)
	}
	for _, address := range addresses {
		if err := netlink.AddrAdd(link, &netlink.Addr{IPNet: ipNet(address)}); err != nil {
			return fmt.Errorf("giving interface %s the address %s: %w", name, address, err)
		}
	}
	return netlink.LinkSetUp(link)
}

func route(to netip.Prefix, via netip.Addr) error {
	if err := netlink.RouteReplace(&netlink.Route{Dst: ipNet(to), Gw: via.AsSlice()}); err != nil {
		return fmt.Errorf("adding a route to %s: %w", to, err)
	}
	return nil
}

func ipNet(prefix netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: prefix.Addr().AsSlice(), Mask: net.CIDRMask(prefix.Bits(), 32)}
}

// hardwareAddress is the same at every boot, so that the neighbours' ARP caches stay valid.
func hardwareAddress(address netip.Addr) net.HardwareAddr {
	return append(net.HardwareAddr{2, 0}, address.AsSlice()...)
}
