//go:build !linux

package rig

import "errors"

func inside(string, func() error) error { return errors.ErrUnsupported }
