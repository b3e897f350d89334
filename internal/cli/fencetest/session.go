package fencetest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
)

const answerTimeout = 30 * time.Second

// session is an open exec of the writer. A log would not do: its delay makes a write seem later than it was.
type session struct {
	questions io.Writer
	answers   *json.Decoder
	close     func(error)
}

// newSession runs stream, which connects to testpod.ServeWrites, until close.
func newSession(ctx context.Context, stream func(context.Context, io.Reader, io.Writer) error) *session {
	ctx, cancel := context.WithCancelCause(ctx)
	in, questions := io.Pipe()
	answers, out := io.Pipe()
	context.AfterFunc(ctx, func() {
		_ = questions.Close()
		_ = out.CloseWithError(context.Cause(ctx))
	})
	go func() { cancel(cmp.Or(stream(ctx, in, out), errors.New("the writer has ended"))) }()
	return &session{questions: questions, answers: json.NewDecoder(answers), close: cancel}
}

// ask returns a report that the writer has made after this call began.
func (s *session) ask() (r testpod.Report, err error) {
	timeout := time.AfterFunc(answerTimeout, func() { s.close(fmt.Errorf("no answer within %v", answerTimeout)) })
	defer timeout.Stop()

	_, _ = io.WriteString(s.questions, "\n") // the read below fails too, with the cause
	if err := s.answers.Decode(&r); err != nil {
		return testpod.Report{}, fmt.Errorf("asking the writer: %w", err)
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
