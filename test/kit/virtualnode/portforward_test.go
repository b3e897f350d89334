package virtualnode

import (
	"context"
	"net"
	"testing"
)

func TestPortForwardToASilentPodEndsWithItsRequest(t *testing.T) {
	pod, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = pod.Close() }()
	client, stream := net.Pipe()
	defer func() { _ = client.Close() }()

	request, leave := context.WithCancel(t.Context())
	defer leave()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = forwarder{request, "127.0.0.1"}.PortForward(context.Background(), "", "", int32(pod.Addr().(*net.TCPAddr).Port), stream)
	}()

	silent, err := pod.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	leave()
	<-ended
}
