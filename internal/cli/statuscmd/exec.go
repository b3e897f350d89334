package statuscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/klog/v2"
	"k8s.io/streaming/pkg/httpstream"
)

// firstWrite keeps the beginning of a command's errors.
type firstWrite chan string

// Write implements io.Writer.
func (f firstWrite) Write(p []byte) (int, error) {
	select {
	case f <- string(p):
	default:
	}
	return len(p), nil
}

// Exec runs a command in a container. It tries a WebSocket and then SPDY, as kubectl does. The caller must have called Open.
func (c *Connection) Exec(ctx context.Context, pod *v1.Pod, container string, command []string, in io.Reader, out io.Writer) error {
	config := c.cluster.config
	address := c.cluster.CoreV1().RESTClient().Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("exec").
		VersionedParams(&v1.PodExecOptions{Container: container, Command: command, Stdin: true, Stdout: true, Stderr: true}, scheme.ParameterCodec).URL()

	websocket, websocketErr := remotecommand.NewWebSocketExecutor(config, http.MethodGet, address.String())
	spdy, spdyErr := remotecommand.NewSPDYExecutor(config, http.MethodPost, address)
	executor, err := remotecommand.NewFallbackExecutor(websocket, spdy, func(err error) bool { return httpstream.IsUpgradeFailure(err) || httpstream.IsHTTPSProxyError(err) })
	if err := errors.Join(websocketErr, spdyErr, err); err != nil {
		return fmt.Errorf("preparing an exec: %w", err)
	}

	ctx = klog.NewContext(ctx, klog.Logger{}) // client-go logs errors for a stream that is closed on purpose
	stderr := make(firstWrite, 1)
	err = executor.StreamWithContext(ctx, remotecommand.StreamOptions{Stdin: in, Stdout: out, Stderr: stderr})
	if err != nil && len(stderr) > 0 {
		return fmt.Errorf("%w: %s", err, <-stderr)
	}
	return err
}
