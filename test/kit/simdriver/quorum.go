package simdriver

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

func daemonCommand() *cobra.Command {
	var stateDir, nodeID string
	command := &cobra.Command{
		Use:   "daemon --state-dir DIR --node-id NODE",
		Short: "Count towards the controller's --quorum, as a storage daemon on a node does",
		Args:  usageArgs(cobra.NoArgs),
		RunE: func(command *cobra.Command, _ []string) error {
			if err := checkNodeID(nodeID); err != nil {
				return usageError{err}
			}
			if stateDir == "" {
				return usageError{errors.New("--state-dir is missing")}
			}
			store, err := state.New(state.Config{Dir: stateDir})
			if err != nil {
				return err
			}
			stop, err := store.StartDaemon(command.Context(), nodeID)
			if err != nil {
				return err
			}
			defer stop()
			_, _ = fmt.Fprintln(command.OutOrStdout(), "Serving")
			<-command.Context().Done()
			return nil
		},
	}
	command.Flags().StringVar(&stateDir, "state-dir", "", "the directory that all processes of the driver share (required)")
	command.Flags().StringVar(&nodeID, "node-id", "", "the ID of the node (required)")
	return command
}

// requireQuorum fails the calls that need the storage while too few daemons run.
func (d *Driver) requireQuorum(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if d.cfg.Quorum == 0 || strings.Contains(info.FullMethod, ".Identity/") || strings.HasSuffix(info.FullMethod, "Capabilities") {
		return handler(ctx, request)
	}
	running, err := d.store.Daemons()
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	if running < d.cfg.Quorum {
		return nil, status.Errorf(codes.Unavailable, "the storage has no quorum: %d daemons run, and it needs %d", running, d.cfg.Quorum)
	}
	return handler(ctx, request)
}
