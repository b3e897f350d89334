package rig

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"testing"
	"time"
)

// startEchoServer serves one connection on a loopback port, and returns its address.
func startEchoServer(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	Must(t, err)
	t.Cleanup(func() { listener.Close() })

	go func() {
		if conn, err := listener.Accept(); err == nil {
			io.Copy(conn, conn)
			conn.Close()
		}
	}()
	return listener.Addr().String()
}

// timeEcho returns how long it takes until size random bytes have come back unchanged.
func timeEcho(t *testing.T, conn net.Conn, size int) time.Duration {
	t.Helper()
	sent := make([]byte, size)
	rand.Read(sent)

	began := time.Now()
	go conn.Write(sent)
	received := make([]byte, size)
	_, err := io.ReadFull(conn, received)
	Must(t, err)

	if !bytes.Equal(sent, received) {
		t.Error("the link has changed the data")
	}
	return time.Since(began)
}

func TestRoundTripDelaysAndKeepsTheData(t *testing.T) {
	const roundTrip = 200 * time.Millisecond
	link, err := NewLink(startEchoServer(t), "")
	Must(t, err)
	defer link.Close()
	link.SetRoundTrip(roundTrip)

	began := time.Now()
	conn, err := net.Dial("tcp", link.listener.Addr().String())
	Must(t, err)
	defer conn.Close()

	timeEcho(t, conn, 1)
	if took := time.Since(began); took < 2*roundTrip {
		t.Errorf("the handshake and the first byte took %v, want at least %v", took, 2*roundTrip)
	}
	if took := timeEcho(t, conn, 1); took < roundTrip {
		t.Errorf("the second byte took %v, want at least %v", took, roundTrip)
	}

	// Many chunks are in flight at once, and must keep their order.
	timeEcho(t, conn, 8<<20)

	if accepted := link.Accepted(); accepted != 1 {
		t.Errorf("the link has accepted %d connections, want 1", accepted)
	}
}
