//go:build !linux

package power

import "os/exec"

// runWithChildren only runs the agent here: the controller runs on Linux.
func runWithChildren(cmd *exec.Cmd) error { return cmd.Run() }
