// Command kubectl-ha_sidecar is the plugin "kubectl ha-sidecar". It has the commands that run on a laptop.
package main

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	_ "k8s.io/client-go/plugin/pkg/client/auth" // the kubeconfig may name a provider

	"github.com/ha-sidecar/ha-sidecar/internal/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/version"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	root := &cobra.Command{
		Use:           "kubectl-ha_sidecar",
		Short:         "Show whether ha-sidecar protects your stateful pods",
		Annotations:   map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl ha-sidecar"},
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.AddCommand(statuscmd.New(), &cobra.Command{
		Use: "version", Short: "Print the plugin's version", Args: cobra.NoArgs,
		Run: func(cmd *cobra.Command, _ []string) { cmd.Println(version.Get()) },
	})
	root.SetOut(os.Stdout)
	// kubectl completes a plugin's arguments by running a program of this name.
	if strings.HasPrefix(filepath.Base(os.Args[0]), "kubectl_complete-") {
		root.SetArgs(append([]string{cobra.ShellCompRequestCmd}, os.Args[1:]...))
	}
	os.Exit(statuscmd.Exit(root.ExecuteContextC(ctx)))
}
