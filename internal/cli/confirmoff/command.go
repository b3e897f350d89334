// Package confirmoff lets a user who has checked a machine declare it off, for one boot (ADR 46).
//
//	command.go  reads the command line, and asks the user
//	confirm.go  refuses a node that responds, and sets the taint
//	preview.go  lists the pods that will be deleted, and refuses if that loses data
//	remover.go  runs in the leader, and removes the taint once the machine runs
package confirmoff

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
)

// NewCommand returns confirm-off. Its errors are for statuscmd.Exit.
func NewCommand() *cobra.Command {
	var yes, dryRun bool
	cmd := &cobra.Command{
		Use:   "confirm-off NODE",
		Short: "Confirm that a failed node's machine is off, so that its pods can move",
		Long: "confirm-off taints a node out-of-service until its next boot. Kubernetes then deletes its pods and detaches\n" +
			"their volumes. It shows those pods and asks first. It refuses a node that responds, and one whose\n" +
			"pods would lose their data.\n\n" + warning,
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the node and show its pods, but change nothing")
	return statuscmd.ForNode(cmd, func(target statuscmd.Target) error {
		c := confirmation{client: target.Client, node: target.Node, out: cmd.OutOrStdout(), clock: clock.RealClock{}, dryRun: dryRun}
		c.ask = func(ctx context.Context) error {
			if yes || dryRun {
				return nil
			}
			if !statuscmd.IsTerminal(cmd.InOrStdin()) {
				return errors.New("there is no terminal to ask on; if the machine is off, add --yes")
			}
			c.printf("If you have seen that the machine is off, type the node's name: ")
			return awaitName(ctx, cmd.InOrStdin(), c.node)
		}
		return c.run(cmd.Context())
	})
}

func awaitName(ctx context.Context, in io.Reader, node string) error {
	answer, err := statuscmd.ReadAnswer(ctx, in)
	switch {
	case err != nil:
		return errInterrupted
	case answer != node:
		return fmt.Errorf("the answer is not %s, so nothing was changed", node)
	}
	return nil
}
