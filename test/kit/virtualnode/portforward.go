package virtualnode

import (
	"context"
	"io"
	"net"
	"net/http"
	"strconv"

	v1 "k8s.io/api/core/v1"
	"k8s.io/cri-streaming/pkg/streaming/portforward"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
)

// servePortForward answers kubectl port-forward.
func (p *podProvider) servePortForward(w http.ResponseWriter, r *http.Request, pod *v1.Pod) error {
	opts, err := portforward.NewV4Options(r)
	if err != nil {
		return err
	}
	portforward.ServePortForward(w, r, forwarder{r.Context(), p.podIP(pod)}, pod.Name, string(pod.UID), opts,
		execIdleTimeout, remotecommand.DefaultStreamCreationTimeout, portforward.SupportedProtocols)
	return nil
}

// forwarder connects to the pod's address instead of its 127.0.0.1, which all pods of virtual nodes share.
type forwarder struct {
	// request ends when the client has gone. The context that the library passes never ends.
	request context.Context
	podIP   string
}

func (f forwarder) PortForward(ctx context.Context, _, _ string, port int32, stream io.ReadWriteCloser) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", net.JoinHostPort(f.podIP, strconv.Itoa(int(port))))
	if err != nil {
		return err
	}
	hangUp := func() { _ = conn.Close() }
	defer hangUp()
	defer context.AfterFunc(f.request, hangUp)()

	go func() {
		_, _ = io.Copy(conn, stream)
		_ = conn.(*net.TCPConn).CloseWrite()
	}()
	_, err = io.Copy(stream, conn)
	return err
}
