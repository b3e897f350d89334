package httpserver

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
)

// On Linux 127.0.0.2 can stand in for a pod's address.
func TestPortForwardReachesAServerOnAnotherAddress(t *testing.T) {
	// The port is chosen on 127.0.0.1, where other tests use ports too.
	taken := listen(t)
	port := taken.Addr().(*net.TCPAddr).Port
	if err := taken.AlsoOnLoopback(t.Context()); err != nil {
		t.Errorf("a server on 127.0.0.1 has opened its port again: %v", err)
	}
	s, err := Listen(t.Context(), fmt.Sprint("127.0.0.2:", port))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.AlsoOnLoopback(t.Context()); err == nil || !strings.Contains(err.Error(), "loopback") {
		t.Errorf("AlsoOnLoopback() = %v although the port is in use", err)
	}
	_ = taken.listener.Close()
	if err := s.AlsoOnLoopback(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.HandleLocal("/debug/x", Checks())
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	for _, host := range []string{"127.0.0.1", "127.0.0.2"} {
		if code, _, err := get(fmt.Sprintf("http://%s:%d/debug/x", host, port)); code != http.StatusOK {
			t.Errorf("%s: %d, %v", host, code, err)
		}
	}
	stop()
	if err := <-ended; err != nil {
		t.Errorf("Run() = %v", err)
	}
}
