// Command kubectl-ha_sidecar is the plugin "kubectl ha-sidecar". It has the commands that run on a laptop.
package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ha-sidecar/ha-sidecar/cmd/ha-sidecar/app"
	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/chartcmd"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/confirmoff"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/drill"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/fencetest"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/initcmd"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/inject"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/powercmd"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	os.Exit(run(ctx, os.Args, os.Stdout, os.Stderr))
}

// run returns the exit code of a command line, which begins with the program's name.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	root := &cobra.Command{
		Use:           "kubectl-ha_sidecar",
		Short:         "Set up ha-sidecar, and show whether it protects your stateful pods",
		Annotations:   map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl ha-sidecar"},
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	powerFiles := powercmd.Files{Read: power.ReadFileForImage, NeedsLargerImage: power.NeedsLargerImage}
	root.AddCommand(statuscmd.New(), statuscmd.NewHistory(), fencetest.NewCommand(), powercmd.New(powerFiles), confirmoff.NewCommand(), drill.New())
	root.AddCommand(initcmd.New(), powercmd.NewCheck(powerFiles), inject.New(app.CheckArgs), chartcmd.New(), &cobra.Command{
		Use: "version", Short: "Print the plugin's version", Args: cobra.NoArgs,
		Run: func(cmd *cobra.Command, _ []string) { cmd.Println(version.Get()) },
	})
	root.SetOut(stdout)
	root.SetErr(stderr)
	root.SetArgs(args[1:])
	// kubectl completes a plugin's arguments by running a program of this name.
	if strings.HasPrefix(filepath.Base(args[0]), "kubectl_complete-") {
		root.SetArgs(append([]string{cobra.ShellCompRequestCmd}, args[1:]...))
	}
	return statuscmd.Exit(root.ExecuteContextC(ctx))
}
