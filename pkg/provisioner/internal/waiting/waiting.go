// Package waiting marks errors that end by themselves in normal operation. They are retried and
// reported like failures, but not logged as errors.
package waiting

import (
	"errors"
	"fmt"
)

type waitError struct{ error }

// Unwrap returns the cause.
func (e waitError) Unwrap() error { return e.error }

// Errorf is fmt.Errorf for a wait.
func Errorf(format string, args ...any) error { return waitError{fmt.Errorf(format, args...)} }

// Is reports whether err is a wait, or wraps one.
func Is(err error) bool { return errors.As(err, new(waitError)) }
