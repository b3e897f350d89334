package fencetest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/klog/v2"
	"k8s.io/streaming/pkg/httpstream"
)

const answerTimeout = 30 * time.Second

// session is an open exec of the writer. A log would not do: its delay makes a write seem later than it was.
type session struct {
	questions io.Writer
	answers   *json.Decoder
	close     func(error)
}

// newSession runs stream, which connects to serveWrites, until close.
func newSession(ctx context.Context, stream func(context.Context, io.Reader, io.Writer) error) *session {
	ctx, cancel := context.WithCancelCause(ctx)
	in, questions := io.Pipe()
	answers, out := io.Pipe()
	context.AfterFunc(ctx, func() { _, _ = questions.Close(), out.CloseWithError(context.Cause(ctx)) })
	go func() { cancel(cmp.Or(stream(ctx, in, out), errors.New("the writer has ended"))) }()
	return &session{questions: questions, answers: json.NewDecoder(answers), close: cancel}
}

// ask returns a report that the writer has made after this call began.
func (s *session) ask() (r report, err error) {
	defer time.AfterFunc(answerTimeout, func() { s.close(fmt.Errorf("no answer within %v", answerTimeout)) }).Stop()
	_, _ = io.WriteString(s.questions, "\n") // the read below fails too, with the cause
	if err := s.answers.Decode(&r); err != nil {
		return report{}, fmt.Errorf("asking the writer: %w", err)
	}
	return r, nil
}

// whileAnswering ends a long step if the writer is lost, as with its node. It also keeps the connection from idling.
func (s *session) whileAnswering(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- step(ctx) }()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(heartbeatInterval):
		}
		if _, err := s.ask(); err != nil {
			cancel()
			<-done //nolint:errcheck // it only says that it was canceled
			return err
		}
	}
}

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

// exec tries a WebSocket and then SPDY, as kubectl does.
func (t *test) exec(ctx context.Context, pod *v1.Pod, command []string, in io.Reader, out io.Writer) error {
	config := rest.CopyConfig(t.config)
	config.Timeout = 0
	address := t.client.CoreV1().RESTClient().Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("exec").Timeout(0).
		VersionedParams(&v1.PodExecOptions{Container: containerName, Command: command, Stdin: true, Stdout: true, Stderr: true}, scheme.ParameterCodec).URL()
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
