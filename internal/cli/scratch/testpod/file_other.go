//go:build !linux

package testpod

import "os"

// syncData lets the plugin build on other systems. The test's pods run only on Linux.
func syncData(file *os.File) error { return file.Sync() }

func dropCache(*os.File) error { return nil }
