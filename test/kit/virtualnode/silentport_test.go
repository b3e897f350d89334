package virtualnode

import (
	"errors"
	"net"
	"testing"
	"time"
)

func TestSilentPortLetsConnectionsTimeOutUntilItIsReleased(t *testing.T) {
	port, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer port.Close()

	if err := dropPackets(port, true); err != nil {
		t.Fatal(err)
	}
	_, err = net.DialTimeout("tcp", port.Addr().String(), 200*time.Millisecond)
	if dialErr, ok := errors.AsType[net.Error](err); !ok || !dialErr.Timeout() {
		t.Fatalf("connecting to the silent port: %v, want a timeout", err)
	}

	if err := dropPackets(port, false); err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", port.Addr().String())
	if err != nil {
		t.Fatalf("connecting after the release: %v", err)
	}
	_ = conn.Close()
}
