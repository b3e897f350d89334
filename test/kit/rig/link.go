package rig

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"k8s.io/client-go/tools/clientcmd"
)

// Link is a TCP or Unix socket proxy that can simulate a network partition or a long distance.
type Link struct {
	listener net.Listener

	mu sync.Mutex
	// target is the upstream address. If it is empty, new connections are closed immediately.
	target string
	conns  []net.Conn
	// accepted counts the connections that clients have opened.
	accepted int
	// roundTrip is the delay of new connections, there and back.
	roundTrip time.Duration
	// silent has the connections that Silence has cut.
	silent map[net.Conn]bool
	// passing is closed while traffic flows. done is closed by Close.
	passing, done chan struct{}
	wg            sync.WaitGroup
}

// NewLink forwards to target, a socket path or a TCP address. It listens on socket, or on a loopback port
// if socket is empty.
func NewLink(target, socket string) (*Link, error) {
	at := socket
	if at == "" {
		at = "127.0.0.1:0"
	}
	listener, err := net.Listen(network(at), at)
	if err != nil {
		return nil, err
	}
	l := &Link{listener: listener, target: target, silent: map[net.Conn]bool{}, passing: make(chan struct{}), done: make(chan struct{})}
	close(l.passing)
	l.wg.Go(l.accept)
	return l, nil
}

func network(address string) string {
	if strings.HasPrefix(address, "/") {
		return "unix"
	}
	return "tcp"
}

func (l *Link) accept() {
	for {
		client, err := l.listener.Accept()
		if err != nil {
			return
		}
		l.mu.Lock()
		l.accepted++
		target := l.target
		roundTrip := l.roundTrip
		l.mu.Unlock()
		if target == "" {
			_ = client.Close()
			continue
		}
		server, err := net.Dial(network(target), target)
		if err != nil {
			_ = client.Close()
			continue
		}
		if roundTrip > 0 {
			// A client can send nothing until TCP's handshake has gone there and back.
			established := time.Now().Add(roundTrip)
			client = newDelayedConn(client, roundTrip/2, established, &l.wg)
			server = newDelayedConn(server, roundTrip/2, established, &l.wg)
		}
		l.mu.Lock()
		l.conns = append(l.conns, client, server)
		l.mu.Unlock()
		l.wg.Go(func() { l.forward(client, server) })
		l.wg.Go(func() { l.forward(server, client) })
	}
}

func (l *Link) forward(to, from net.Conn) {
	defer func() { _, _ = to.Close(), from.Close() }()
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)

		select {
		case <-l.gateOf(from):
		case <-l.done:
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

// gateOf returns a channel that is closed while the connection's traffic flows. It is nil for a silent connection.
func (l *Link) gateOf(conn net.Conn) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.silent[conn] {
		return nil
	}
	return l.passing
}

// SetTarget changes the target and closes all connections. The listener stays open so that no other process can
// take its address.
func (l *Link) SetTarget(target string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.target = target
	for _, conn := range l.conns {
		_ = conn.Close()
	}
	l.conns = nil
}

// SetRoundTrip delays the traffic of later connections by half of roundTrip in each direction.
func (l *Link) SetRoundTrip(roundTrip time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.roundTrip = roundTrip
}

// Accepted returns how many connections clients have opened so far.
func (l *Link) Accepted() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.accepted
}

// Freeze silently stops traffic in both directions. Connections stay open and new ones are accepted.
func (l *Link) Freeze() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.passing = make(chan struct{})
}

// Thaw resumes traffic, including the data that Freeze delayed.
func (l *Link) Thaw() {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.passing)
}

// Silence stops the traffic of the present connections for good, and sends no reset to either end. New connections
// work. A client sees the same when one of several servers behind an address loses power.
func (l *Link) Silence() {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, conn := range l.conns {
		l.silent[conn] = true
	}
}

// Close closes the listener and all connections.
func (l *Link) Close() {
	_ = l.listener.Close()
	close(l.done)
	l.mu.Lock()
	for _, conn := range l.conns {
		_ = conn.Close()
	}
	l.mu.Unlock()
	l.wg.Wait()
}

// Kubeconfig writes a copy of the kubeconfig at path that points to the link.
func (l *Link) Kubeconfig(path string) (string, error) {
	config, err := clientcmd.LoadFromFile(path)
	if err != nil {
		return "", err
	}
	address := l.listener.Addr().(*net.TCPAddr)
	for _, cluster := range config.Clusters {
		cluster.Server = "https://" + address.String()
	}
	to := filepath.Join(filepath.Dir(path), fmt.Sprintf("cut-%d-%s", address.Port, filepath.Base(path)))
	return to, clientcmd.WriteToFile(*config, to)
}

// LinkToAPI returns a link to the API server and a kubeconfig that uses it as the chart's ServiceAccount.
func (r *Rig) LinkToAPI(ctx context.Context) (*Link, string, error) {
	path, err := r.SidecarKubeconfig(ctx)
	if err != nil {
		return nil, "", err
	}
	l, err := NewLink(strings.TrimPrefix(r.Cluster.RESTConfig().Host, "https://"), "")
	if err != nil {
		return nil, "", err
	}
	kubeconfig, err := l.Kubeconfig(path)
	return l, kubeconfig, err
}

// LinkToDriver returns a link to the driver's controller service, and the link's socket.
func (r *Rig) LinkToDriver(name string) (*Link, string, error) {
	socket := r.path(name + ".sock")
	l, err := NewLink(r.driverSocket(), socket)
	return l, socket, err
}
