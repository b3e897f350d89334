//go:build !linux

package mounts

import "errors"

// Detach works only on Linux. It exists here so that the tests of the chart and the docs compile.
func Detach(string) error { return errors.ErrUnsupported }
