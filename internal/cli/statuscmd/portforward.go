package statuscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// requestFrom reads the report at a pod's port. client-go cannot cancel a dial, so that is left behind when ctx
// ends.
func (c *cluster) requestFrom(ctx context.Context, pod *v1.Pod, port string, query url.Values) (status.Report, error) {
	answered := make(chan answer, 1)
	go func() {
		report, err := c.forward(ctx, pod, port, query)
		answered <- answer{report, err}
	}()
	var a answer
	select {
	case a = <-answered:
	case <-ctx.Done():
	}
	if ctx.Err() != nil && a.report.APIVersion == "" {
		a.err = context.Cause(ctx) // also if the closed connection was noticed first
	}
	if a.err != nil && !errors.As(a.err, new(queryError)) {
		a.err = fmt.Errorf("asking pod %s at port %s: %w", pod.Name, port, a.err)
	}
	return a.report, a.err
}

// forward uses the streams of a port-forward directly, so that no local port is opened.
func (c *cluster) forward(ctx context.Context, pod *v1.Pod, port string, query url.Values) (report status.Report, err error) {
	conn, err := c.dial(pod)
	if err != nil {
		return report, err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	errorStream, err := openStream(conn, v1.StreamTypeError, port)
	if err != nil {
		return report, err
	}
	_ = errorStream.Close() // only its sending half
	refusal := make(chan []byte, 1)
	go func() {
		message, _ := io.ReadAll(errorStream)
		refusal <- message
	}()
	dataStream, err := openStream(conn, v1.StreamTypeData, port)
	if err == nil {
		report, err = request(ctx, dataStream, query)
		if !errors.Is(err, io.ErrUnexpectedEOF) {
			return report, err
		}
	}
	// The kubelet says why it has closed the data stream, which it can do before that stream is open.
	if message := <-refusal; len(message) > 0 {
		err = errors.New(string(message))
	}
	return report, err
}

func openStream(conn httpstream.Connection, kind, port string) (httpstream.Stream, error) {
	headers := http.Header{}
	headers.Set(v1.StreamType, kind)
	headers.Set(v1.PortHeader, port)
	headers.Set(v1.PortForwardRequestIDHeader, "0")
	stream, err := conn.CreateStream(headers)
	if err != nil {
		return nil, fmt.Errorf("opening a stream: %w", err)
	}
	return stream, nil
}

// dial tries a WebSocket and then SPDY, as kubectl does: some proxies pass only one of them.
func (c *cluster) dial(pod *v1.Pod) (httpstream.Connection, error) {
	address := c.CoreV1().RESTClient().Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("portforward").URL()
	transport, upgrader, err := spdy.RoundTripperFor(c.config)
	if err != nil {
		return nil, fmt.Errorf("preparing a port-forward: %w", err)
	}
	websocket, err := portforward.NewSPDYOverWebsocketDialerForStreaming(address, c.config)
	if err != nil {
		return nil, fmt.Errorf("preparing a port-forward: %w", err)
	}
	last := &lastStatus{RoundTripper: transport}
	dialer := portforward.NewFallbackDialerForStreaming(websocket, spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: last}, http.MethodPost, address),
		func(err error) bool { return httpstream.IsUpgradeFailure(err) || httpstream.IsHTTPSProxyError(err) })
	conn, _, err := dialer.Dial(portforward.PortForwardProtocolV1Name)
	if err != nil && last.code == http.StatusForbidden {
		err = forbiddenError{err}
	}
	if err != nil {
		return nil, fmt.Errorf("opening a port-forward: %w", err)
	}
	return conn, nil
}

// forbiddenError is a port-forward that the user has no right to.
type forbiddenError struct{ error }

// lastStatus keeps the code of a response, which client-go's dialer turns into text.
type lastStatus struct {
	http.RoundTripper
	code int
}

// RoundTrip implements http.RoundTripper.
func (l *lastStatus) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(req)
	if err == nil {
		l.code = resp.StatusCode
	}
	return resp, err
}
