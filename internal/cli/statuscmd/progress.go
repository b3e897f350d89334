package statuscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

const (
	// PollInterval is the time between two checks of Await.
	PollInterval     = 250 * time.Millisecond
	progressInterval = 15 * time.Second
)

// ErrInterrupted is the error of a step that Ctrl-C or another signal has ended.
var ErrInterrupted = errors.New("interrupted")

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// Permanent marks an error that ends Await.
func Permanent(err error) error { return permanentError{err} }

// Progress shows the steps of a command that takes long.
type Progress struct {
	Out   io.Writer
	Began time.Time
	// Timeout is the limit for each step.
	Timeout time.Duration
}

// Say prints one line. A closed output must not keep a command from cleaning up.
func (p Progress) Say(format string, args ...any) {
	_, _ = fmt.Fprintln(p.Out, plain(strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", " ")))
}

// Step prints a line with the time since the command began.
func (p Progress) Step(format string, args ...any) {
	p.Say("%4.0fs  %s", time.Since(p.Began).Seconds(), fmt.Sprintf(format, args...))
}

// Await repeats check until it returns nil, and shows its error while that takes long.
func (p Progress) Await(ctx context.Context, what string, check func() error) error {
	began := time.Now()
	for shown := began; ; {
		err := check()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return ErrInterrupted
		case errors.As(err, new(permanentError)), apierrors.IsForbidden(err), apierrors.IsNotFound(err):
			return fmt.Errorf("waiting for %s: %w", what, err)
		case time.Since(began) >= p.Timeout:
			return fmt.Errorf("waited %v for %s: %w", p.Timeout, what, err)
		case time.Since(shown) >= progressInterval:
			shown = time.Now()
			p.Step("Waiting for %s: %v", what, err)
		}

		select {
		case <-time.After(PollInterval):
		case <-ctx.Done():
		}
	}
}
