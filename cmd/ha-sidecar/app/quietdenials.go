package app

import (
	"sync/atomic"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// withQuietDenials returns a logger that logs the error Forbidden at V(4) while quiet is true. Each informer repeats that
// error with each retry, which would bury the manifest of the missing rights. An informer factory has no error handler
// for all its informers, so their logger does this.
func withQuietDenials(logger logr.Logger, quiet *atomic.Bool) logr.Logger {
	if logger.GetSink() == nil {
		return logger // it discards everything
	}

	// The depth keeps the file and line of the caller in the log, in place of this file's.
	return logger.WithSink(denialSink{LogSink: logger.WithCallDepth(1).GetSink(), quiet: quiet})
}

type denialSink struct {
	logr.LogSink
	quiet *atomic.Bool
}

func (s denialSink) Error(err error, msg string, keysAndValues ...any) {
	if !s.quiet.Load() || !apierrors.IsForbidden(err) {
		s.LogSink.Error(err, msg, keysAndValues...)
		return
	}

	const level = 4
	if s.Enabled(level) {
		s.LogSink.Info(level, msg, append([]any{"err", err}, keysAndValues...)...)
	}
}

// Info is not inherited, because the call depth counts on one more frame.
func (s denialSink) Info(level int, msg string, keysAndValues ...any) {
	s.LogSink.Info(level, msg, keysAndValues...)
}

func (s denialSink) WithName(name string) logr.LogSink {
	return denialSink{LogSink: s.LogSink.WithName(name), quiet: s.quiet}
}

func (s denialSink) WithValues(keysAndValues ...any) logr.LogSink {
	return denialSink{LogSink: s.LogSink.WithValues(keysAndValues...), quiet: s.quiet}
}

func (s denialSink) WithCallDepth(depth int) logr.LogSink {
	if sink, hasDepth := s.LogSink.(logr.CallDepthLogSink); hasDepth {
		return denialSink{LogSink: sink.WithCallDepth(depth), quiet: s.quiet}
	}
	return s
}
