// Package app is the program ha-sidecar: it turns a command line into running controllers. It is the only package that
// imports all of them.
//
// A process starts in these steps:
//
//  1. command.go parses the flags of options.go, and validate.go checks them.
//  2. run.go opens the HTTP endpoint (serve.go). It connects to the driver (driver.go), unless this is ha-sidecar
//     cluster (cluster.go).
//  3. It builds the controllers in the table of controllers.go, and starts their informers.
//  4. Once it holds the leases (election.go), drain.go runs the controllers until shutdown.
//
// A controller's flags, validation, constructor and debug page are in the file of its name. So is all of a fence,
// which is a row in the table of fences.go.
package app

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/component-base/logs"
	logsapi "k8s.io/component-base/logs/api/v1"
	_ "k8s.io/component-base/logs/json/register" // --logging-format=json

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/confirmoff"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
)

// Exit codes.
const (
	exitOK      = 0
	exitFailure = 1
	exitUsage   = 2
)

// UsageError is an invalid command line.
type UsageError struct{ Err error }

// Error lists all problems on one line.
func (e *UsageError) Error() string { return oneLine(e.Err) }

// Unwrap returns the joined errors.
func (e *UsageError) Unwrap() error { return e.Err }

// Main runs a command line and returns the exit code. An error is printed as one line on stderr.
func Main(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	opts := NewOptions()
	cmd := newCommand(ctx, opts)
	cmd.SetArgs(twoDashes(cmd.Flags(), args))
	cmd.SetOut(stdout)
	cmd.SetErr(stderr)

	ran, err := cmd.ExecuteContextC(ctx)
	logs.FlushLogs()

	// The chart's image test runs the sidecar's flags with --help, which every version has. It must fail if the
	// container would, so a wrong value counts as much as an unknown flag.
	if err == nil && ran == cmd && cmd.Flags().Changed("help") {
		err = opts.check()
	}

	var usage *UsageError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, new(*statuscmd.ExitError)):
		return statuscmd.Exit(ran, err)
	case errors.As(err, &usage):
		_, _ = fmt.Fprintf(stderr, "ha-sidecar: %s; see %s --help\n", usage, ran.CommandPath())
		return exitUsage
	default:
		_, _ = fmt.Fprintf(stderr, "ha-sidecar: %s\n", oneLine(err))
		return exitFailure
	}
}

func newCommand(ctx context.Context, opts *Options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ha-sidecar",
		Short: "Provision and attach a CSI driver's volumes, watch their health, and move pods off failed storage",
		Long: "ha-sidecar runs beside a CSI driver's controller plugin and talks to it over --csi-address.\n" +
			"It replaces external-provisioner, external-attacher and external-health-monitor-controller for\n" +
			"that driver, and moves stateful pods off storage that their node cannot reach. With\n" +
			"--controllers=*,resizer,snapshotter it also replaces external-resizer and external-snapshotter.\n" +
			"To leave the drivers' pods as they are, use ha-sidecar cluster.",
		Version:       version.Get().String(),
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	runControllers(cmd, opts)
	cmd.SetVersionTemplate("{{.Version}}\n")

	cmd.AddCommand(statuscmd.New(), confirmoff.NewCommand(), newVersionCommand(), newNodeMonitorCommand(), newClusterCommand(), newCleanupCommand())
	cmd.AddCommand(testpod.NewCommand())
	for _, kind := range fenceTable {
		if kind.command != nil {
			cmd.AddCommand(kind.command())
		}
	}

	cmd.SetContext(ctx)
	return cmd
}

// runControllers gives cmd the flags of opts, and makes it call Run.
func runControllers(cmd *cobra.Command, opts *Options) {
	cmd.Args = noArguments
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := errors.Join(opts.Validate()...); err != nil {
			return &UsageError{err}
		}
		if err := logsapi.ValidateAndApply(opts.Logs, nil); err != nil {
			return &UsageError{fmt.Errorf("invalid logging flags: %w", err)}
		}
		if err := tuneConnections(opts); err != nil {
			return err
		}
		return Run(cmd.Context(), opts)
	}

	cmd.SetFlagErrorFunc(flagError)
	setGroupedUsage(cmd, opts.addFlags(cmd.Flags()))
	cmd.Flags().SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(strings.ReplaceAll(name, "_", "-"))
	})
}

// tuneConnections makes client-go drop dead connections sooner, except in a process that runs on every node. There,
// short timers would make each process open many new connections during a stall of the API server.
func tuneConnections(opts *Options) error {
	enabled, _ := opts.enabled() // Validate has checked the list
	if opts.NodeDeployment.Enabled || slices.Contains(enabled, controllerNode) {
		return nil
	}
	return kube.DropDeadConnectionsSoon()
}

// setGroupedUsage makes --help list cmd's flags by group. Subcommands keep cobra's layout.
func setGroupedUsage(cmd *cobra.Command, groups []*pflag.FlagSet) {
	standard := cmd.UsageFunc()
	cmd.SetUsageFunc(func(c *cobra.Command) error {
		if c != cmd {
			return standard(c)
		}

		c.Printf("Usage:\n  %s [flags]\n", c.CommandPath())
		if c.HasSubCommands() {
			c.Printf("  %s COMMAND [flags]\n\nCommands:\n", c.CommandPath())
		}
		for _, sub := range c.Commands() {
			if !sub.Hidden {
				c.Printf("  %-13s %s\n", sub.Name(), sub.Short)
			}
		}

		other := pflag.NewFlagSet("Other", pflag.ContinueOnError)
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if !slices.ContainsFunc(groups, func(g *pflag.FlagSet) bool { return g.Lookup(f.Name) != nil }) {
				other.AddFlag(f)
			}
		})

		for _, group := range append(groups, other) {
			c.Printf("\n%s flags:\n%s", group.Name(), group.FlagUsages())
		}
		return nil
	})
}

// twoDashes rewrites -flag to --flag. Manifests of the upstream sidecars often use one dash.
func twoDashes(flags *pflag.FlagSet, args []string) []string {
	args = slices.Clone(args)
	for i, arg := range args {
		if arg == "--" {
			break
		}

		name, _, _ := strings.Cut(strings.TrimPrefix(arg, "-"), "=")
		// A misspelt name with a dash in it is not a run of shorthands, and is reported whole. The subcommand status
		// is exempt, because it takes -nmy-namespace.
		misspelt := strings.Index(name, "-") > 1 && args[0] != "status"
		isLong := strings.HasPrefix(arg, "-") && len(name) > 1
		isName := flags.Lookup(name) != nil || misspelt
		if isLong && isName {
			args[i] = "-" + arg
		}
	}
	return args
}

// flagError explains a flag that a manifest has in one string with its value.
func flagError(_ *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	if errors.As(err, &unknown) && strings.Contains(unknown.GetSpecifiedName(), " ") {
		err = fmt.Errorf("%w: write --flag=value, and each flag as an argument of its own", err)
	}
	return &UsageError{err}
}

func noArguments(_ *cobra.Command, args []string) error {
	if len(args) > 0 {
		return &UsageError{fmt.Errorf("unexpected argument %q; a flag's value follows =, as in --leader-election=true", args[0])}
	}
	return nil
}

func newVersionCommand() *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch output {
			case "":
				_, err := fmt.Fprintln(cmd.OutOrStdout(), version.Get())
				return err
			case "json":
				return json.NewEncoder(cmd.OutOrStdout()).Encode(version.Get())
			default:
				return &UsageError{fmt.Errorf("--output=%q: only json is supported", output)}
			}
		},
	}

	cmd.Flags().StringVarP(&output, "output", "o", "", "json, or empty for one line")
	return cmd
}

// oneLine joins the lines of an error, because log collectors treat each line as a message.
func oneLine(err error) string {
	return strings.Join(strings.FieldsFunc(err.Error(), func(r rune) bool { return r == '\n' }), "; ")
}
