// Package initcmd is "kubectl ha-sidecar init", which proposes the chart's values and a power file (ADR 54).
//
//	command.go    reads the command line, and writes the files
//	cluster.go    reads the cluster, and makes those checks of status that need no leader
//	plan.go       turns the result into a plan, in a pure function
//	platforms.go  recognizes the distribution, and what each node runs on
//	storage.go    proposes fences for the classes, and finds the pods that cannot move
//	hosts.go      finds the nodes that a volume may fit
//	sidecar.go    names inject for the drivers that it fits
//	values.go     chooses the values
//	power.go      chooses the entries of the power file
//	steps.go      lists the next commands
//	printer.go    prints a plan, and keeps text from the cluster harmless
package initcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	valuesFile       = "values.yaml"
	powerFile        = "power.yaml"
	defaultNamespace = release.DefaultName
	exitFailed       = 1
)

var outputs = []string{"values", "power"}

type options struct {
	image, agent, namespace string
	dir, output             string
	force                   bool
	// namesCluster is true if a flag has chosen the cluster, which the printed commands would then miss.
	namesCluster bool
}

// New returns the command. Its errors are for statuscmd.Exit.
func New() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Propose the chart's values and a power file for this cluster",
		Long: "init reads the nodes, drivers, StorageClasses and disruption budgets. It prints the values for the chart and a\n" +
			"power file, with the reason for each setting, and lists what will stay unprotected.\n\n" +
			"It changes nothing in the cluster, and reads no Secret. The values start in observe mode, and declare no fence.",
		Example: "  init                                                   print both files and the report\n" +
			"  init --image=registry.example.com/ha-sidecar --dir=ha  write ha/values.yaml and ha/power.yaml\n" +
			"  init --agent=proxmox -o power                          print a power file for VMs without provider IDs\n" +
			"  init --agent=outlet -o power --dir=ha                  write ha/power.yaml for switched outlets",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	o, connection, fs := &options{}, statuscmd.NewConnection(cmd), cmd.Flags()
	fs.Lookup("namespace").Usage = "namespace to install in; empty: " + defaultNamespace
	synonym := fs.Lookup("ha-sidecar-namespace")
	synonym.Hidden = true
	fs.StringVar(&o.image, "image", release.Image, "ha-sidecar's image in your registry; empty: fill it in later")
	fs.StringVar(&o.agent, "agent", "", "platform of the nodes whose provider ID names none: "+strings.Join(agentNames(), ", "))
	fs.StringVar(&o.dir, "dir", "", "write "+valuesFile+" and "+powerFile+" into this directory; empty: print them")
	fs.BoolVar(&o.force, "force", false, "overwrite the files in --dir")
	fs.StringVarP(&o.output, "output", "o", "", "values or power: print only that file, and the report on standard error; with --dir, write only the power file")
	for flag, words := range map[string][]string{"agent": agentNames(), "output": outputs} {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o.namespace = cmp.Or(synonym.Value.String(), connection.Namespace(), defaultNamespace)
		o.namesCluster = slices.ContainsFunc([]string{"kubeconfig", "context", "cluster", "server"}, fs.Changed)
		if err := o.check(); err != nil {
			return err
		}
		if err := o.run(cmd, connection); err != nil {
			return statuscmd.WithCode(exitFailed, err)
		}
		return nil
	}
	return cmd
}

func (o *options) check() error {
	o.image = strings.TrimSpace(o.image)
	o.agent, o.output = strings.ToLower(strings.TrimSpace(o.agent)), strings.ToLower(strings.TrimSpace(o.output))
	switch {
	case o.agent != "" && !slices.Contains(agentNames(), o.agent):
		return fmt.Errorf("--agent=%s: use one of %s; %s has the other agents", o.agent, strings.Join(agentNames(), ", "), powerPage)
	case o.output != "" && !slices.Contains(outputs, o.output):
		return fmt.Errorf("--output=%s: use values or power, or --dir to write both files", o.output)
	case o.output == "values" && o.dir != "":
		return errors.New("--output=values prints that file, and --dir writes both: use one of them")
	case o.force && o.dir == "":
		return errors.New("--force needs --dir")
	case o.dir == "~", strings.HasPrefix(o.dir, "~/"):
		return fmt.Errorf("--dir=%s: the shell has not expanded the ~; write $HOME in its place", o.dir)
	case len(validation.IsDNS1123Label(o.namespace)) > 0:
		return fmt.Errorf("--namespace=%s: not the name of a namespace", o.namespace)
	}
	return release.CheckImage(o.image)
}

func (o *options) run(cmd *cobra.Command, connection *statuscmd.Connection) error {
	ctx, stdout, stderr := cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr()
	client, _, err := connection.Open(ctx)
	if err != nil {
		return err
	}
	c, err := readCluster(ctx, client, clock.RealClock{})
	if err != nil {
		return err
	}
	switch p := makePlan(c, *o); {
	case o.dir != "" && o.output == "power":
		return o.writePowerFile(cmd, p)
	case o.dir != "":
		if err := o.writeFiles(p); err != nil {
			return err
		}
		return show(stdout, fmt.Sprintf("Wrote %s and %s.\n\n%s", o.pathOf(valuesFile), o.pathOf(powerFile), p.reportText()))
	case o.output == "values":
		return errors.Join(show(stdout, p.valuesText()), show(stderr, p.reportText()))
	case o.output == "power":
		return errors.Join(show(stdout, p.powerText()), show(stderr, p.reportText()))
	default:
		return show(stdout, p.wholeText())
	}
}

func show(w io.Writer, text string) error {
	if _, err := io.WriteString(w, text); err != nil {
		return fmt.Errorf("printing: %w", err)
	}
	return nil
}

func (o *options) pathOf(file string) string { return filepath.Join(o.dir, file) }

// writePowerFile adds the power fence to an installation, whose values stay as they are.
func (o *options) writePowerFile(cmd *cobra.Command, p plan) error {
	path := o.pathOf(powerFile)
	next := status.Next{
		Why:     "Complete each line of " + path + " that says " + fillIn + ". This then checks the file, and stores it in a Secret.",
		Command: "kubectl ha-sidecar power apply " + release.ShellWord(path),
	}

	if len(p.entries) == 0 {
		return errors.New("no node was found that a built-in agent can switch; " + powerPage + " has the other agents")
	}
	if _, err := os.Lstat(path); err == nil && !o.force {
		return statuscmd.WithNext(fmt.Errorf("%s exists, so nothing was written; add --force to overwrite it", path), next)
	}

	if err := os.MkdirAll(o.dir, 0o755); err != nil {
		return fmt.Errorf("creating --dir: %w", err)
	}
	if err := replaceFile(path, p.powerText(), 0o600); err != nil { // the user will add passwords
		return err
	}

	if err := show(cmd.OutOrStdout(), fmt.Sprintf("Wrote %s.\n\n%s\n", path, strings.TrimSpace(p.powerReportText()))); err != nil {
		return err
	}
	statuscmd.PrintNext(cmd, next)
	return nil
}

// writeFiles writes neither file if one is in the way.
func (o *options) writeFiles(p plan) error {
	for _, file := range []string{valuesFile, powerFile} {
		if _, err := os.Lstat(o.pathOf(file)); err == nil && !o.force {
			return fmt.Errorf("%s exists, so nothing was written; choose another --dir, or add --force to overwrite both files", o.pathOf(file))
		}
	}
	if err := os.MkdirAll(o.dir, 0o755); err != nil {
		return fmt.Errorf("creating --dir: %w", err)
	}
	if err := replaceFile(o.pathOf(valuesFile), p.valuesText(), 0o644); err != nil {
		return err
	}
	return replaceFile(o.pathOf(powerFile), p.powerText(), 0o600) // the user will add passwords
}

// replaceFile leaves no half of a file, and does not inherit an old file's mode.
func replaceFile(path, content string, mode os.FileMode) error {
	file, err := os.CreateTemp(filepath.Dir(path), ".init-*")
	if err != nil {
		return fmt.Errorf("writing %s: %w", path, err)
	}
	_, err = file.WriteString(content)
	if err = errors.Join(err, file.Chmod(mode), file.Close()); err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("writing %s: %w", path, err), os.Remove(file.Name()))
	}
	return nil
}
