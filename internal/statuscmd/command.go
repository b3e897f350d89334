// Package statuscmd is the command ha-sidecar status, which the kubectl plugin has too. It decides nothing: the
// leaders do, so that a plugin of another version cannot disagree with them.
//
//	command.go      reads the command line
//	discover.go     finds each installation's leader by its Lease
//	portforward.go  connects to that pod, and request.go reads its report
//	join.go         makes one status of the reports
//	screen.go       prints it for people, with the means of printer.go; encode.go prints it for programs
package statuscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// Exit codes.
const (
	exitNoAnswer    = 1
	exitUsage       = 2
	exitUnprotected = 3
)

// timeout bounds the whole command, except for a login that the kubeconfig starts.
const timeout = 30 * time.Second

// ExitError is every error of the command.
type ExitError struct {
	code int
	// err is nil if the output says it all.
	err error
}

// Error returns the cause.
func (e *ExitError) Error() string {
	if e.err == nil {
		return "not all pods are protected"
	}
	return e.err.Error()
}

// Exit prints the error of cmd, and returns the exit code. An error that is no ExitError is one of usage.
func Exit(cmd *cobra.Command, err error) int {
	exit := &ExitError{exitUsage, err}
	if err == nil {
		return 0
	}
	switch errors.As(err, &exit); {
	case exit.code == exitUsage:
		cmd.PrintErrf("error: %s; see %s --help\n", plain(exit.Error()), cmd.CommandPath())
	case exit.err != nil:
		cmd.PrintErrf("error: %s\n", plain(exit.Error()))
	}
	return exit.code
}

func usageErrorf(format string, args ...any) error {
	return &ExitError{exitUsage, fmt.Errorf(format, args...)}
}

var (
	outputs = []string{"wide", "json", "yaml"}
	colors  = []string{"auto", "always", "never"}
)

type options struct {
	kubeconfig           clientcmd.ClientConfig
	overrides            clientcmd.ConfigOverrides
	allNamespaces        bool
	output, color        string
	installedIn, address string
}

// subject is what the user asks about: a pod, a node, or else the pods of a namespace. That is "" for all.
type subject struct{ namespace, pod, node string }

func (s subject) query() url.Values {
	switch {
	case s.pod != "":
		return url.Values{"pod": {s.namespace + "/" + s.pod}}
	case s.node != "":
		return url.Values{"node": {s.node}}
	}
	return nil
}

// New returns the command. Its errors are for Exit.
func New() *cobra.Command {
	o := &options{}
	cmd := &cobra.Command{
		Use:   "status [pod/NAME | node/NAME]",
		Short: "Show which stateful pods would be moved if their node failed now, and what is set up wrongly",
		Long: "status asks the leader of each ha-sidecar in the cluster, through a port-forward. It changes nothing.\n\n" +
			"Exit codes: 0 all pods shown are protected or have opted out, and there is at most a warning; 3 otherwise;\n" +
			"1 there was no answer; 2 the command line is wrong.",
		Example: "  status -A                 all namespaces\n" +
			"  status -n shop pod/db-0   what would happen to one pod, and what happened last time\n" +
			"  status node/worker-1      the same for the pods of a node",
		ValidArgsFunction: o.completeSubject,
		RunE:              o.run,
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return &ExitError{exitUsage, err} })
	o.addFlags(cmd.Flags())
	for flag, complete := range map[string]cobra.CompletionFunc{
		"output":    cobra.FixedCompletions(outputs, cobra.ShellCompDirectiveNoFileComp),
		"color":     cobra.FixedCompletions(colors, cobra.ShellCompDirectiveNoFileComp),
		"namespace": o.completeNamespace, "ha-sidecar-namespace": o.completeNamespace,
	} {
		_ = cmd.RegisterFlagCompletionFunc(flag, complete) // it fails only for a flag that does not exist
	}
	return cmd
}

func (o *options) addFlags(fs *pflag.FlagSet) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	o.kubeconfig = clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &o.overrides)
	names := clientcmd.RecommendedConfigOverrideFlags("")
	names.ClusterOverrideFlags.APIServer.ShortName = "s"
	clientcmd.BindOverrideFlags(&o.overrides, fs, names)
	fs.VisitAll(func(f *pflag.Flag) { f.Hidden = !slices.Contains([]string{"namespace", "context", "as"}, f.Name) }) // kubectl's users know them
	fs.StringVar(&rules.ExplicitPath, "kubeconfig", "", "path of a kubeconfig; kubectl's other flags for the connection work too")
	fs.BoolVarP(&o.allNamespaces, "all-namespaces", "A", false, "show the pods of all namespaces")
	fs.StringVarP(&o.output, "output", "o", "", "wide, json or yaml")
	fs.StringVar(&o.color, "color", "auto", "auto, always or never")
	fs.StringVar(&o.installedIn, "ha-sidecar-namespace", "", "namespace of ha-sidecar's Lease; empty: search all")
	fs.StringVar(&o.address, "address", "", "HOST:PORT of one ha-sidecar on this machine, in place of a port-forward")
}

func (o *options) run(cmd *cobra.Command, args []string) error {
	o.output, o.color = strings.ToLower(strings.TrimSpace(o.output)), strings.ToLower(strings.TrimSpace(o.color))
	switch {
	case o.output != "" && !slices.Contains(outputs, o.output):
		return usageErrorf("--output=%s: use wide, json or yaml", o.output)
	case !slices.Contains(colors, o.color):
		return usageErrorf("--color=%s: use auto, always or never", o.color)
	}
	about, err := o.parseSubject(args)
	if err != nil {
		return err
	}
	reports, err := o.collect(cmd.Context(), about.query())
	if err != nil {
		return &ExitError{exitNoAnswer, err}
	}
	s := join(reports, about)
	if about.pod != "" && isUnknown(s) {
		return &ExitError{exitNoAnswer, fmt.Errorf("namespace %s has no pod %s that has a claim and a node, and none that was moved; check the name and -n", about.namespace, about.pod)}
	}
	if o.output == "json" || o.output == "yaml" {
		err = encode(cmd.OutOrStdout(), s, o.output)
	} else {
		err = newScreen(cmd.OutOrStdout(), time.Now(), o.output == "wide", o.useColor(cmd)).show(s, about)
	}
	if err != nil {
		return &ExitError{exitNoAnswer, fmt.Errorf("printing the status: %w", err)}
	}
	if code := exitCode(s); code != 0 {
		return &ExitError{code: code}
	}
	return nil
}

// parseSubject accepts kubectl's ways to name an object.
func (o *options) parseSubject(args []string) (about subject, err error) {
	if !o.allNamespaces {
		about.namespace, _, _ = o.kubeconfig.Namespace() // collect reports a bad kubeconfig, if it needs one
		about.namespace = cmp.Or(o.overrides.Context.Namespace, about.namespace, "default")
	}
	if len(args) == 0 {
		return about, nil
	}
	kind, name, _ := strings.Cut(strings.ToLower(strings.Join(args, "/")), "/")
	isPod, isNode := slices.Contains([]string{"pod", "pods", "po"}, kind), slices.Contains([]string{"node", "nodes", "no"}, kind)
	switch {
	case !isPod && !isNode || len(validation.IsDNS1123Subdomain(name)) > 0:
		return about, usageErrorf("%q: name one object, as pod/NAME or node/NAME; -n gives the namespace", strings.Join(args, " "))
	case isNode:
		return subject{namespace: o.overrides.Context.Namespace, node: name}, nil // all its pods fail together
	case o.allNamespaces:
		return about, usageErrorf("a pod is in one namespace: use -n in place of -A")
	}
	about.pod = name
	return about, nil
}

// collect returns a report for each installation.
func (o *options) collect(ctx context.Context, query url.Values) ([]status.Report, error) {
	if o.address != "" {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		report, err := requestAt(ctx, o.address, query)
		return []status.Report{report}, err
	}
	c, err := newCluster(o.kubeconfig)
	if err != nil {
		return nil, err
	}
	return c.collect(ctx, o.installedIn, query)
}

func (o *options) useColor(cmd *cobra.Command) bool {
	if o.color != "auto" {
		return o.color == "always"
	}
	file, isFile := cmd.OutOrStdout().(*os.File)
	// The old console of Windows prints the sequences as they are. Windows Terminal sets the variable.
	capable := os.Getenv("TERM") != "dumb" && os.Getenv("TERM")+os.Getenv("WT_SESSION") != ""
	return isFile && term.IsTerminal(int(file.Fd())) && capable && os.Getenv("NO_COLOR") == ""
}
