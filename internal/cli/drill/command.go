// Package drill is "kubectl ha-sidecar drill". It proves a failover on a machine that the user cuts (ADR 78), or prints a
// workload with which she can watch one.
//
//	command.go   reads the command line, and run.go takes the steps
//	prepare.go   chooses the class and the node, and refuses a drill whose pod would not move
//	workload.go  creates and removes the claim and the StatefulSet
//	follow.go    gathers the evidence, through the API servers of servers.go
//	verdict.go   judges it, and screen.go says what to cut and what came of it
package drill

import (
	_ "embed"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/wordwrap"
)

//go:embed drill.yaml
var manifest string

// minTimeout has room for the start of the writer.
const minTimeout = 20 * time.Second

const help = `With --run, drill proves a failover. It starts a small pod that writes to a
scratch volume, and names the machine that you are to cut. It cuts nothing
itself. It then follows the move, checks that the last acknowledged write is
there and that the old node writes no more, prints the times and a verdict, and
cleans up. Without CLASS, it takes a StorageClass that has a fence.

Without --run, it only prints a StatefulSet whose pod appends its node's name to
/data/log every second, for a drill by hand.

Exit codes:
  0  passed
  1  the drill was refused or interrupted, or it could not clean up
  2  the command line is wrong
  3  failed
  4  inconclusive, as if nobody cuts the machine`

type options struct {
	statuscmd.Progress
	scratch.Options
	class, node, output string
	runs, onlyCleanup   bool
}

// New returns the command. Its errors are for statuscmd.Exit.
func New() *cobra.Command {
	cmd := &cobra.Command{
		Use: "drill [--run] [CLASS]", Short: "Prove a failover, on a machine that you cut", Long: help, ValidArgsFunction: cobra.NoFileCompletions,
		Example: "  drill --run                       the whole drill\n" +
			"  drill --run fast --node=worker-3  with a class and a machine of your choice\n" +
			"  drill fast | kubectl apply -f -   only a workload",
	}
	d := &drill{connection: statuscmd.NewConnection(cmd)}

	fs := cmd.Flags()
	fs.Lookup("namespace").Usage = "namespace of the scratch claim and its pod; empty: ha-sidecar's"
	fs.BoolVar(&d.runs, "run", false, "run the drill, instead of printing a workload")
	fs.StringVar(&d.node, "node", "", "the machine to cut; empty: the one whose loss disturbs least")
	fs.StringVarP(&d.output, "output", "o", "", "json or yaml; the steps then go to the standard error")
	fs.DurationVar(&d.Timeout, "timeout", 10*time.Minute, "limit for each step, also for your cut; those of the move get at least 5m")
	fs.BoolVar(&d.onlyCleanup, "cleanup", false, "only remove what an earlier drill has left")
	d.AddFlags(fs)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		cmd.SetErr(wordwrap.ForTerminal(cmd.ErrOrStderr()))
		if err := d.parse(args, fs); err != nil {
			return statuscmd.WithCode(scratch.ExitUsage, err)
		}

		if !d.runs && !d.onlyCleanup {
			_, err := io.WriteString(cmd.OutOrStdout(), strings.Replace(manifest, "my-class", strconv.Quote(d.class), 1))
			return err
		}

		if code, err := d.start(cmd); code != 0 {
			return statuscmd.WithCode(code, err)
		}
		return nil
	}
	return cmd
}

func (o *options) parse(args []string, fs *pflag.FlagSet) error {
	o.class = scratch.ObjectName(strings.Join(args, " "))
	o.node = scratch.ObjectName(o.node)
	o.output = strings.ToLower(strings.TrimSpace(o.output))

	onlyPrints := !o.runs && !o.onlyCleanup
	ignored := slices.DeleteFunc([]string{"node", "output", "timeout", "image", "size", "run-as-user", "namespace"}, func(name string) bool { return !fs.Changed(name) })
	switch {
	case len(args) > 0 && len(validation.IsDNS1123Subdomain(o.class)) > 0:
		return fmt.Errorf("%q is not the name of a StorageClass", strings.Join(args, " "))
	case onlyPrints && o.class == "":
		return errors.New("add --run for the whole drill, or name a StorageClass to get only a workload")
	case onlyPrints && len(ignored) > 0:
		return fmt.Errorf("--%s needs --run", ignored[0])
	case !slices.Contains([]string{"", "json", "yaml"}, o.output):
		return fmt.Errorf("--output=%s: use json or yaml", o.output)
	case o.Timeout < minTimeout:
		return fmt.Errorf("--timeout=%v: give at least %v", o.Timeout, minTimeout)
	}
	return o.Validate()
}
