package rig

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync"

	"k8s.io/client-go/tools/clientcmd"
)

// Cut is a TCP or Unix socket proxy that can simulate a network partition.
type Cut struct {
	listener net.Listener

	mu sync.Mutex
	// target is the upstream address. If it is empty, new connections are closed immediately.
	target string
	conns  []net.Conn
	// passing is closed while traffic flows. done is closed by Close.
	passing, done chan struct{}
	wg            sync.WaitGroup
}

// NewCut forwards to target, a socket path or a TCP address. It listens on socket, or on a loopback port
// if socket is empty.
func NewCut(target, socket string) (*Cut, error) {
	at := socket
	if at == "" {
		at = "127.0.0.1:0"
	}
	listener, err := net.Listen(network(at), at)
	if err != nil {
		return nil, err
	}
	c := &Cut{listener: listener, target: target, passing: make(chan struct{}), done: make(chan struct{})}
	close(c.passing)
	c.wg.Go(c.accept)
	return c, nil
}

func network(address string) string {
	if strings.HasPrefix(address, "/") {
		return "unix"
	}
	return "tcp"
}

func (c *Cut) accept() {
	for {
		near, err := c.listener.Accept()
		if err != nil {
			return
		}
		c.mu.Lock()
		target := c.target
		c.mu.Unlock()
		if target == "" {
			_ = near.Close()
			continue
		}
		far, err := net.Dial(network(target), target)
		if err != nil {
			_ = near.Close()
			continue
		}
		c.mu.Lock()
		c.conns = append(c.conns, near, far)
		c.mu.Unlock()
		c.wg.Go(func() { c.carry(near, far) })
		c.wg.Go(func() { c.carry(far, near) })
	}
}

func (c *Cut) carry(to, from net.Conn) {
	defer func() { _, _ = to.Close(), from.Close() }()
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		c.mu.Lock()
		passing := c.passing
		c.mu.Unlock()
		select {
		case <-passing:
		case <-c.done:
			return
		}
		if err != nil {
			return
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// Lead changes the target and closes all connections. The listener stays open so that no other process can
// take its address.
func (c *Cut) Lead(target string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.target = target
	for _, conn := range c.conns {
		_ = conn.Close()
	}
	c.conns = nil
}

// Freeze silently stops traffic in both directions. Connections stay open and new ones are accepted.
func (c *Cut) Freeze() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.passing = make(chan struct{})
}

// Thaw resumes traffic, including the data that Freeze delayed.
func (c *Cut) Thaw() {
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.passing)
}

// Close closes the listener and all connections.
func (c *Cut) Close() {
	_ = c.listener.Close()
	close(c.done)
	c.mu.Lock()
	for _, conn := range c.conns {
		_ = conn.Close()
	}
	c.mu.Unlock()
	c.wg.Wait()
}

// Kubeconfig writes a copy of the kubeconfig at path that points to the link.
func (c *Cut) Kubeconfig(path string) (string, error) {
	config, err := clientcmd.LoadFromFile(path)
	if err != nil {
		return "", err
	}
	address := c.listener.Addr().(*net.TCPAddr)
	for _, cluster := range config.Clusters {
		cluster.Server = "https://" + address.String()
	}
	to := filepath.Join(filepath.Dir(path), fmt.Sprintf("cut-%d-%s", address.Port, filepath.Base(path)))
	return to, clientcmd.WriteToFile(*config, to)
}

// CutAPI returns a link to the API server and a kubeconfig that uses it as the chart's ServiceAccount.
func (r *Rig) CutAPI(ctx context.Context) (*Cut, string, error) {
	path, err := r.SidecarKubeconfig(ctx)
	if err != nil {
		return nil, "", err
	}
	c, err := NewCut(strings.TrimPrefix(r.Cluster.RESTConfig().Host, "https://"), "")
	if err != nil {
		return nil, "", err
	}
	kubeconfig, err := c.Kubeconfig(path)
	return c, kubeconfig, err
}

// CutDriver returns a link to the driver's controller service, and the link's socket.
func (r *Rig) CutDriver(name string) (*Cut, string, error) {
	socket := r.path(name + ".sock")
	c, err := NewCut(r.driverSocket(), socket)
	return c, socket, err
}
