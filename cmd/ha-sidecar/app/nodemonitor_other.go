//go:build !linux

package app

import (
	"errors"

	"github.com/spf13/cobra"
)

// newNodeMonitorCommand lets the kubectl plugin import this package on every platform, for CheckArgs.
func newNodeMonitorCommand() *cobra.Command {
	return &cobra.Command{
		Use: "node-monitor", Short: "Check the volumes of a Linux node",
		RunE: func(*cobra.Command, []string) error { return errors.New("the node monitor runs only on Linux") },
	}
}
