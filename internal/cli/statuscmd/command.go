// Package statuscmd is the command ha-sidecar status, which the kubectl plugin has too. The leaders decide, so that
// a plugin of another version cannot disagree with them.
//
//	command.go      reads the command line
//	discover.go     finds each installation by its Lease, and holder.go the pod that leads
//	portforward.go  connects to that pod, and request.go reads its report
//	follow.go       turns to the next leader, and watch.go asks again and again
//	workload.go     narrows the reports to a StatefulSet, a Deployment or a claim
//	leaderless.go   finds the pods that are down while no leader answers
//	join.go         makes one status of the reports
//	leftovers.go    adds what an interrupted test has left
//	next.go         finds the next step of the set-up
//	settings.go     words that step for the way of installing, which release.go finds out
//	screen*.go      print it for people, with checks.go, outcome.go and printer.go; encode.go prints it for programs
//
// history.go is the command history, which has the same flags.
// The plugin's other commands use connection.go, exec.go, progress.go and prompt.go.
package statuscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation"
	_ "k8s.io/client-go/plugin/pkg/client/auth" // the kubeconfig may name a provider
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// Exit codes.
const (
	exitNoAnswer    = 1
	exitUsage       = 2
	exitUnprotected = 3
)

// defaultTimeout bounds the whole command without --request-timeout, except for a login that the kubeconfig starts.
const defaultTimeout = 30 * time.Second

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
	errors.As(err, &exit)
	switch message := plain(strings.Join(strings.Fields(exit.Error()), " ")); {
	case exit.code == exitUsage:
		cmd.PrintErrf("error: %s; see %s --help\n", message, cmd.CommandPath())
	case exit.err != nil:
		cmd.PrintErrf("error: %s\n", message)
	}

	if failure, hasNext := errors.AsType[nextError](exit.err); hasNext {
		PrintNext(cmd, failure.next)
	}
	return exit.code
}

func usageErrorf(format string, args ...any) error {
	return &ExitError{exitUsage, fmt.Errorf(format, args...)}
}

var (
	outputs = []string{"wide", "json", "yaml"}
	colors  = []string{"auto", "always", "never"}
	// resources has kubectl's names for the kinds of a subject.
	resources = map[string]string{
		"pod": "pods", "pods": "pods", "po": "pods", "node": "nodes", "nodes": "nodes", "no": "nodes",
		"sts": statefulSets, "statefulset": statefulSets, statefulSets: statefulSets,
		"deploy": deployments, "deployment": deployments, deployments: deployments,
		"pvc": claims, "persistentvolumeclaim": claims, claims: claims,
	}
)

// askForRoles is the remedy for a user who was refused.
const askForRoles = "ask for the chart's ClusterRole and Role whose names end in -status, by default ha-sidecar:ha-sidecar-status and ha-sidecar-status; " +
	"without them, annotate your pod or claim ha-sidecar.io/forecast=enabled, and read the pod's event FailoverForecast"

// resourceOf also accepts a version and a group, as in deployment.v1.apps. It returns "" for any other kind.
func resourceOf(kind string) string {
	kind, group, _ := strings.Cut(strings.ToLower(kind), ".")
	if !slices.Contains([]string{"", "v1.", "apps", "v1.apps"}, group) {
		return ""
	}
	return resources[kind]
}

type options struct {
	kubeconfig           clientcmd.ClientConfig
	overrides            clientcmd.ConfigOverrides
	allNamespaces, watch bool
	output, color        string
	installedIn, address string
	timeout              time.Duration
	clock                clock.PassiveClock
	lastDown             downReading
}

// subject is what the user asks about: a pod, a node, a workload, or else the pods of a namespace. That is "" for all.
type subject struct {
	namespace, pod, node string
	workload             workload
}

// isEverything reports whether the leaders are asked about the whole cluster.
func (s subject) isEverything() bool { return s.pod == "" && s.node == "" }

// hasNextStep reports whether status may end with the next step of the set-up. It does not if the user has named a
// pod, a node or a workload.
func (s subject) hasNextStep() bool { return s.isEverything() && s.workload.name == "" }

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
func New() *cobra.Command { return newCommand(clock.RealClock{}) }

func newCommand(clk clock.PassiveClock) *cobra.Command {
	o := &options{clock: clk}
	cmd := &cobra.Command{
		Use:   "status [pod/NAME | sts/NAME | deploy/NAME | pvc/NAME | node/NAME]",
		Short: "Show which stateful pods are down, which are protected, and what is set up wrongly",
		Long: "status shows which stateful pods are down, and which would be moved if their node failed now. It asks\n" +
			"the leader of each ha-sidecar in the cluster, through a port-forward, and changes nothing. Until all pods\n" +
			"are protected, its last line has the command for the next step.\n\n" +
			"Exit codes:\n" +
			"  0  each pod shown is protected or left out on purpose, and there are at most warnings\n" +
			"  1  there was no answer\n" +
			"  2  the command line is wrong\n" +
			"  3  a pod is down or not protected, a move is stuck, or there is a problem",
		Example: "  status -A                 all namespaces\n" +
			"  status -n shop pod/db-0   what would happen to one pod, and what happened last time\n" +
			"  status node/worker-1      the same for the pods of a node\n" +
			"  status sts/db --watch     follow a StatefulSet through a failover",
		ValidArgsFunction: o.completeSubject,
		RunE:              o.run,
	}
	o.addConnectionFlags(cmd)
	o.addFlags(cmd.Flags())
	for flag, complete := range map[string]cobra.CompletionFunc{
		"output":    cobra.FixedCompletions(outputs, cobra.ShellCompDirectiveNoFileComp),
		"color":     cobra.FixedCompletions(colors, cobra.ShellCompDirectiveNoFileComp),
		"namespace": o.completeNamespace, "ha-sidecar-namespace": o.completeNamespace, "context": o.completeContext,
	} {
		_ = cmd.RegisterFlagCompletionFunc(flag, complete) // it fails only for a flag that does not exist
	}
	return cmd
}

func (o *options) addConnectionFlags(cmd *cobra.Command) {
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return &ExitError{exitUsage, err} })
	kubectl := pflag.NewFlagSet("", pflag.ContinueOnError)
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	o.kubeconfig = clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &o.overrides)
	names := clientcmd.RecommendedConfigOverrideFlags("")
	names.ClusterOverrideFlags.APIServer.ShortName = "s"
	clientcmd.BindOverrideFlags(&o.overrides, kubectl, names)
	kubectl.VisitAll(func(f *pflag.Flag) { f.Hidden = !slices.Contains([]string{"namespace", "context", "as"}, f.Name) }) // kubectl's users know them
	cmd.Flags().AddFlagSet(kubectl)
	cmd.Flags().StringVar(&rules.ExplicitPath, "kubeconfig", "", "path of a kubeconfig; kubectl's other connection flags work too")
}

func (o *options) addFlags(fs *pflag.FlagSet) {
	fs.Lookup("namespace").Usage = "show the pods of this namespace; empty: that of the context"
	fs.BoolVarP(&o.allNamespaces, "all-namespaces", "A", false, "show the pods of all namespaces")
	fs.BoolVarP(&o.watch, "watch", "w", false, "keep showing the status until Ctrl-C")
	fs.StringVarP(&o.output, "output", "o", "", "wide, json or yaml")
	fs.StringVar(&o.color, "color", "auto", "auto, always or never")
	fs.StringVar(&o.installedIn, "ha-sidecar-namespace", "", "namespace of ha-sidecar's Lease; empty: search all")
	fs.StringVar(&o.address, "address", "", "ask only the ha-sidecar at this HOST:PORT on this machine")
}

func (o *options) run(cmd *cobra.Command, args []string) error {
	if err := o.checkFlags(); err != nil {
		return err
	}
	about, err := o.parseSubject(args)
	if err != nil {
		return err
	}
	if o.watch {
		if err := kube.DropDeadConnectionsSoon(); err != nil {
			return err
		}
		return o.keepWatching(cmd, about)
	}
	s, err := o.ask(cmd.Context(), about)
	s.Next = forContext(cmd, s.Next)
	if err == nil || len(s.Down) > 0 {
		if err := o.print(cmd.OutOrStdout(), o.screenFor(cmd.OutOrStdout(), about), s); err != nil {
			return &ExitError{exitNoAnswer, fmt.Errorf("printing the status: %w", err)}
		}
	}
	if errors.As(err, new(notInstalledError)) && !o.encodes() && len(s.Down) == 0 {
		err = WithNext(err, status.Next{Why: "If you have just installed it, ask again in a few seconds.", Command: AskAgain})
	}
	if err != nil {
		return &ExitError{exitNoAnswer, err}
	}
	if code := exitCode(s, about); code != 0 {
		return &ExitError{code: code}
	}
	return nil
}

// ask returns the pods that are down even with the error that no ha-sidecar is installed.
func (o *options) ask(ctx context.Context, about subject) (status.Status, error) {
	reports, err := o.collect(ctx, about)
	switch {
	case ctx.Err() != nil:
		return status.Status{}, ErrInterrupted
	case apierrors.IsForbidden(err):
		return status.Status{}, fmt.Errorf("%w; %s", err, askForRoles)
	case errors.As(err, new(notInstalledError)):
		s := join(nil, about)
		s.Instances = []status.Instance{}
		if unread := o.addDown(ctx, &s, about); unread != nil {
			err = fmt.Errorf("%w; %w", err, unread)
		}
		return s, err
	case err != nil:
		return status.Status{}, err
	}

	// join narrows the reports, so the step comes first.
	var next status.Next
	if about.hasNextStep() {
		next = NextStep(reports)
	}

	// A drill shows that a failover works. Once the history has one that did, real or drilled, status stops suggesting it.
	if strings.HasPrefix(next.Command, drillRun) && o.hasMovedPod(ctx) {
		next = status.Next{}
	}

	s := join(reports, about)
	if i := slices.IndexFunc(s.Instances, isSilent); i >= 0 && o.address == "" {
		if err := o.addDown(ctx, &s, about); err != nil {
			s.Instances[i].Problems = append(s.Instances[i].Problems, status.Problem{Code: status.DownUnread, Warning: true, Message: err.Error(), Remedy: askForRoles})
		}
	}
	if about.pod != "" && isEmpty(s) {
		return status.Status{}, fmt.Errorf("pod %s/%s does not exist, has no claim, or is on no node; check the name and -n", about.namespace, about.pod)
	}

	// An outage has its own remedies, and comes before the set-up. But what a test has left may be its cause.
	switch {
	case next.Command != "" && slices.ContainsFunc(s.Instances, func(in status.Instance) bool { return CleanUpStep(in) == next }):
		s.Next = next
	case len(s.Down) > 0:
	case s.DownElsewhere > 0:
		s.Next = status.Next{Why: "Pods are down in other namespaces.", Command: AskAgain}
	default:
		s.Next = next
	}
	return s, nil
}

func (o *options) encodes() bool { return o.output == "json" || o.output == "yaml" }

func (o *options) print(w io.Writer, sc screen, s status.Status) error {
	if o.encodes() {
		return Encode(w, s, o.output)
	}
	_, err := io.WriteString(w, sc.render(s))
	return err
}

// screenFor returns a screen with the color and the width of w.
func (o *options) screenFor(w io.Writer, about subject) screen {
	return screen{printer: o.printerFor(w), about: about, now: o.clock.Now(), wide: o.output == "wide"}
}

func (o *options) checkFlags() error {
	o.output, o.color = strings.ToLower(strings.TrimSpace(o.output)), strings.ToLower(strings.TrimSpace(o.color))
	timeout, err := clientcmd.ParseTimeout(o.overrides.Timeout)
	o.timeout = cmp.Or(timeout, defaultTimeout)
	switch namespace := o.overrides.Context.Namespace; {
	case o.output != "" && !slices.Contains(outputs, o.output):
		return usageErrorf("--output=%s: use wide, json or yaml", o.output)
	case !slices.Contains(colors, o.color):
		return usageErrorf("--color=%s: use auto, always or never", o.color)
	case err != nil || timeout < 0:
		return usageErrorf("--request-timeout=%s: give a duration, such as 10s", o.overrides.Timeout)
	case namespace != "" && len(validation.IsDNS1123Label(namespace)) > 0:
		// No pod can be in such a namespace, so status could exit with 0 for a mistyped name.
		return usageErrorf("--namespace=%s: not the name of a namespace", namespace)
	}
	return nil
}

// namespace is that of -n, or else of the kubeconfig.
func (o *options) namespace() string {
	current, _, _ := o.kubeconfig.Namespace() // collect reports a bad kubeconfig, if it needs one
	return cmp.Or(o.overrides.Context.Namespace, current, "default")
}

// parseSubject accepts kubectl's ways to name an object. As there, -A overrides -n.
func (o *options) parseSubject(args []string) (about subject, err error) {
	kind, name, _ := strings.Cut(strings.ToLower(strings.Join(args, "/")), "/")
	switch resource := resourceOf(kind); {
	case len(args) == 0 && o.allNamespaces:
		return subject{}, nil
	case len(args) == 0:
		return subject{namespace: o.namespace()}, nil
	case resource == "" || len(validation.IsDNS1123Subdomain(name)) > 0:
		return about, usageErrorf("%q: name one object, as pod/NAME, sts/NAME, deploy/NAME, pvc/NAME or node/NAME; -n gives the namespace", strings.Join(args, " "))
	case resource == "nodes" && o.allNamespaces:
		return subject{node: name}, nil
	case resource == "nodes":
		return subject{namespace: o.overrides.Context.Namespace, node: name}, nil // all its pods fail together
	case o.allNamespaces:
		return about, usageErrorf("%s/%s is in one namespace: use -n in place of -A", kind, name)
	case resource != "pods":
		return subject{namespace: o.namespace(), workload: workload{resource, name}}, nil
	}
	return subject{namespace: o.namespace(), pod: name}, nil
}

// collect returns a report for each installation.
func (o *options) collect(ctx context.Context, about subject) (reports []status.Report, err error) {
	var c *cluster
	if o.address == "" || about.workload.name != "" {
		if c, err = newCluster(ctx, o.kubeconfig, o.clock); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, o.timeout, fmt.Errorf("no answer within %v (--request-timeout)", o.timeout))
	defer cancel()
	fetch := func() ([]status.Report, error) {
		if o.address == "" {
			return c.collect(ctx, o.installedIn, about.query())
		}
		report, err := requestAt(ctx, o.address, about.query())
		return []status.Report{report}, err
	}
	if c == nil {
		return fetch()
	}
	return c.collectAbout(ctx, about, fetch)
}

// takesSequences reports whether w is a terminal that acts on ANSI sequences.
func takesSequences(w io.Writer) bool {
	// The old console of Windows prints the sequences as they are. Windows Terminal sets the variable.
	capable := os.Getenv("TERM") != "dumb" && os.Getenv("TERM")+os.Getenv("WT_SESSION") != ""
	file, isFile := w.(*os.File)
	return capable && isFile && term.IsTerminal(int(file.Fd()))
}

// sizeOf returns zeros unless w is a terminal that knows its size.
func sizeOf(w io.Writer) (columns, rows int) {
	if file, isFile := w.(*os.File); isFile {
		columns, rows, _ = term.GetSize(int(file.Fd()))
	}
	return max(columns, 0), max(rows, 0)
}

func (o *options) printerFor(w io.Writer) printer {
	columns, _ := sizeOf(w)
	width := min(max(cmp.Or(columns, defaultWidth), minWidth), maxWidth)
	if o.output == "wide" {
		width = 0
	}
	showsColor := takesSequences(w) && os.Getenv("NO_COLOR") == ""
	if o.color == "auto" {
		return printer{color: showsColor, width: width}
	}
	return printer{color: o.color == "always", width: width}
}
