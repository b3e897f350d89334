package fencetest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
)

const (
	pollInterval     = 250 * time.Millisecond
	progressInterval = 15 * time.Second
)

var errInterrupted = errors.New("interrupted")

// permanentError ends a wait.
type permanentError struct{ error }

// sayf prints one line. A closed output must not keep the test from cleaning up.
func (t *test) sayf(format string, args ...any) {
	_, _ = fmt.Fprintln(t.out, statuscmd.Plain(strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", " ")))
}

func (t *test) progress(format string, args ...any) {
	t.sayf("%4.0fs  %s", time.Since(t.began).Seconds(), fmt.Sprintf(format, args...))
}

// await repeats check until it returns nil, and shows its error while that takes long.
func (t *test) await(ctx context.Context, what string, check func() error) error {
	began := time.Now()
	for shown := began; ; {
		err := check()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return errInterrupted
		case errors.As(err, new(permanentError)), apierrors.IsForbidden(err), apierrors.IsNotFound(err):
			return fmt.Errorf("waiting for %s: %w", what, err)
		case time.Since(began) >= t.timeout:
			return fmt.Errorf("waited %v (--timeout) for %s: %w", t.timeout, what, err)
		case time.Since(shown) >= progressInterval:
			shown = time.Now()
			t.progress("Waiting for %s: %v", what, err)
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
		}
	}
}
