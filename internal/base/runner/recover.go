package runner

import (
	"errors"
	"fmt"
	"runtime/debug"

	"k8s.io/klog/v2"
)

// ErrPanic is wrapped by the error that Recover makes of a panic.
var ErrPanic = errors.New("panic")

// Recover calls f and turns a panic into an error, so that one bad object does not end the process.
// It logs the stack, and counts the panic unless panics is nil.
func Recover(logger klog.Logger, panics interface{ Inc() }, f func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("%w: %v", ErrPanic, v)
			logger.Error(err, "Caught a panic", "stack", string(debug.Stack()))
			if panics != nil {
				panics.Inc()
			}
		}
	}()
	return f()
}
