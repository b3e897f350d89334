// Package powercmd has the plugin's commands for the power fence.
//
//	command.go  has the group power, and check-power
//	apply.go    stores the power file in its Secret
//	dryrun.go   prints that Secret instead
//	test.go     drains and reboots one node after another
//	reboot.go   runs ha-sidecar power test in a pod of ha-sidecar, which has the agents and their passwords
package powercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	exitFailed = 1
	exitUsage  = 2
)

// Files reads power files.
type Files struct {
	// Read returns a file's content, or why ha-sidecar would refuse it.
	Read func(path string) ([]byte, error)
	// NeedsLargerImage reports whether a file names an agent that is not built in.
	NeedsLargerImage func(content []byte) bool
}

// New returns power, with its subcommands. Their errors are for statuscmd.Exit.
func New(files Files) *cobra.Command {
	power := &cobra.Command{Use: "power", Short: "Set up and test the power fence", RunE: func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return statuscmd.WithCode(exitUsage, fmt.Errorf("unknown command %q", args[0]))
		}
		return cmd.Help()
	}}
	power.AddCommand(newApply(files), newTest())
	return power
}

// NewCheck returns the command that checks a power file which is applied in another way, as with GitOps.
func NewCheck(files Files) *cobra.Command {
	return &cobra.Command{
		Use:   "check-power FILE",
		Short: "Check a power file, without contacting a cluster or a device",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := files.Read(args[0]); err != nil {
				return statuscmd.WithCode(exitFailed, err)
			}
			_, err := io.WriteString(cmd.OutOrStdout(), "The power file is valid. No address or password was tried.\nIf it names a fence_* agent or a script, ha-sidecar's container must have that program.\n")
			return err
		},
	}
}

// askLeader returns the report of ha-sidecar cluster.
func askLeader(ctx context.Context, connection *statuscmd.Connection) (status.Instance, error) {
	s, err := connection.Status(ctx)
	if err != nil {
		return status.Instance{}, err
	}

	i := slices.IndexFunc(s.Instances, func(in status.Instance) bool { return in.Name == volume.ClusterName })
	switch {
	case i < 0:
		return status.Instance{}, errors.New("ha-sidecar cluster is not installed, and a sidecar has no power fence")
	case s.Instances[i].SurveyedAt.IsZero():
		return status.Instance{}, errors.New("the leader of ha-sidecar cluster has not reported; try again in a few seconds, or see kubectl ha-sidecar status")
	}
	return s.Instances[i], nil
}
