package simdriver

import (
	"github.com/spf13/cobra"

	"github.com/ha-sidecar/ha-sidecar/test/kit/nas"
)

func mountNFSCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "mount-nfs SERVER:PATH DIR [OPTION...]",
		Short: "Mount an export of a test's simulated NAS, as a real node's /sbin/mount.nfs; options are ignored",
		Args:  usageArgs(cobra.MinimumNArgs(2)),
		// The options are those of mount(8).
		DisableFlagParsing: true,
		RunE:               func(_ *cobra.Command, args []string) error { return nas.Mount(args[0], args[1]) },
	}
}
