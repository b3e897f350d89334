package inject

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
)

const exitRefused = 1

// The values of --output.
const (
	outputManifests = "manifests"
	outputValues    = "values"
	outputKustomize = "kustomize"
	outputComponent = "component"
	outputInclude   = "include"
)

type options struct {
	image, mode, fence          string
	driver, workload, namespace string
	output, valuesFile          string
	files, keep, args           []string
	attachRequired              bool

	// flags are those that the user gives ha-sidecar, by --mode, --fence and --arg.
	flags flags
	// checkArgs returns the error with which ha-sidecar would refuse a command line.
	checkArgs func([]string) error
}

// New returns the command. checkArgs validates a command line of ha-sidecar. The errors are for statuscmd.Exit.
func New(checkArgs func([]string) error) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "inject [FILE...]",
		Short: "Replace the upstream sidecars in a CSI driver's manifests by ha-sidecar",
		Long: "inject reads a CSI driver's manifests from files or standard input. It prints them with one ha-sidecar container\n" +
			"in place of csi-provisioner, csi-attacher, csi-resizer, csi-snapshotter and the health monitor.\n\n" +
			"With -o values, it prints the values for ha-sidecar's chart, which has the roles and the node monitor.\n" +
			"Install that first. inject itself contacts no cluster.",
		Example: "  inject driver.yaml -o values | helm upgrade --install NAME " + release.Chart() + " -n NAMESPACE --reset-then-reuse-values -f -\n" +
			"  inject driver.yaml | kubectl apply -f -",
	}
	o, fs := &options{checkArgs: checkArgs}, cmd.Flags()
	fs.StringVar(&o.image, "image", "", "ha-sidecar's image, with a tag or digest; empty: that of the plugin's release")
	fs.StringVar(&o.mode, "mode", "", "off, observe (only report) or enforce (move pods); a new container starts in observe")
	fs.StringVar(&o.fence, "fence", "", "how the driver revokes a node's access: none, detach or network; a new container has none")
	fs.StringArrayVar(&o.args, "arg", nil, "a further flag for ha-sidecar, as in --arg=--failover-scope=opt-in; can be repeated")
	fs.StringSliceVar(&o.keep, "keep", nil, "sidecars that stay: provisioner, attacher, resizer, snapshotter, health, or a container's name")
	fs.StringVar(&o.driver, "driver", "", "the driver's name, if the input has no CSIDriver or several")
	fs.BoolVar(&o.attachRequired, "attach-required", true, "attachRequired of the driver's CSIDriver, if that is not in the input")
	fs.StringVar(&o.workload, "workload", "", "the workload that gets ha-sidecar, if several have sidecars")
	fs.StringVarP(&o.namespace, "namespace", "n", "", "the driver's namespace, if the manifests name none")
	fs.StringVarP(&o.output, "output", "o", outputManifests, "manifests, values (for ha-sidecar's chart), kustomize (patches, for Flux), component (for Argo CD) or include (for the driver's chart)")
	fs.StringVar(&o.valuesFile, "values", "", "also write the chart's values to this file")
	fs.StringArrayVarP(&o.files, "filename", "f", nil, "a file with manifests, like an argument")
	// The remedies of status use the name that ha-sidecar has for this flag.
	fs.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(strings.Replace(name, "failover-mode", "mode", 1))
	})
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return showPastHelm(err) })
	cmd.RunE = func(cmd *cobra.Command, files []string) error {
		o.files = append(o.files, files...)
		if err := errors.Join(o.check(), o.readFlags()); err != nil {
			return showPastHelm(err)
		}
		if err := o.run(cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()); err != nil {
			return statuscmd.WithCode(exitRefused, showPastHelm(err))
		}
		return nil
	}
	return cmd
}

func normalWord(word string) string { return strings.ToLower(strings.TrimSpace(word)) }

func (o *options) check() error {
	o.image, o.driver, o.output = strings.TrimSpace(o.image), strings.TrimSpace(o.driver), normalWord(o.output)
	if o.output == "yaml" { // as for kubectl
		o.output = outputManifests
	}
	for i := range o.keep {
		o.keep[i] = normalWord(o.keep[i])
	}
	o.keep = filter(o.keep, func(word string) bool { return word != "" })
	switch _, tag, digest := release.SplitImage(o.image); {
	case o.image != "" && tag+digest == "":
		return fmt.Errorf("--image=%s: add a tag or a digest, so that the sidecar and the node monitor run the same version", o.image)
	case !slices.Contains([]string{outputManifests, outputValues, outputKustomize, outputComponent, outputInclude}, o.output):
		return fmt.Errorf("--output=%s: use manifests, values, kustomize, component or include", o.output)
	case !slices.Contains([]string{"", "off", "observe", "enforce"}, normalWord(o.mode)):
		return fmt.Errorf("--mode=%s: use off, observe or enforce", o.mode)
	case o.valuesFile == "-":
		return errors.New("--values=-: to print the values, use -o values")
	case o.namespace != "" && len(validation.IsDNS1123Label(o.namespace)) > 0:
		return fmt.Errorf("--namespace=%s: not the name of a namespace", o.namespace)
	case len(content.IsLabelValue(o.driver)) > 0:
		return fmt.Errorf("--driver=%s: not the name of a CSI driver; take it from kubectl get csidrivers", o.driver)
	}
	return release.CheckImage(o.image)
}

// readFlags collects the flags that the user gives ha-sidecar.
func (o *options) readFlags() (err error) {
	if o.flags, err = parseFlags(o.args); err != nil {
		return fmt.Errorf("--arg %w; write --arg=--flag=value", err)
	}
	for _, name := range []string{"controllers", "csi-address", "node-deployment", "leader-election", "leader-election-namespace"} {
		if _, given := o.flags[name]; given {
			return fmt.Errorf("--arg=--%s: inject derives that flag from the sidecars; choose those with --keep", name)
		}
	}

	// The chart accepts these only in lower case.
	for _, name := range []string{"failover-mode", "fence", "failover-scope"} {
		if value, given := o.flags[name]; given {
			o.flags[name] = normalWord(value)
		}
	}

	for name, value := range (flags{"failover-mode": normalWord(o.mode), "fence": normalWord(o.fence)}) {
		if value == "" {
			continue
		}
		if other := o.flags.valueOr(name, value); other != value {
			return fmt.Errorf("--%s is given as %s and as %s; give it once", name, value, other)
		}
		o.flags[name] = value
	}
	return nil
}

// run prints only after all checks, because Helm deletes the objects that a post-renderer leaves out.
func (o *options) run(stdin io.Reader, stdout, stderr io.Writer) error {
	documents, err := o.readInput(stdin)
	if err != nil {
		return err
	}
	p, err := makePlan(documents, o)
	if err != nil {
		return err
	}
	if err := p.applyTo(documents); err != nil {
		return err
	}
	valuesText, err := p.valuesText()
	if err != nil {
		return fmt.Errorf("writing the values: %w", err)
	}

	var output string
	switch o.output {
	case outputValues:
		output = valuesText
	case outputKustomize, outputComponent:
		output, err = p.kustomizeText()
	case outputInclude:
		output, err = p.includeText()
	default:
		output = joinDocuments(documents)
	}
	if err != nil {
		return err
	}

	if o.valuesFile != "" {
		if err := writeValues(o.valuesFile, valuesText); err != nil {
			return err
		}
	}
	_, _ = io.WriteString(stderr, p.reportText())
	if _, err := io.WriteString(stdout, output); err != nil {
		return fmt.Errorf("printing: %w", err)
	}
	return nil
}

func (o *options) readInput(stdin io.Reader) (all []*document, err error) {
	if len(o.files) == 0 {
		return readFile("-", stdin)
	}
	for _, name := range o.files {
		documents, err := readFile(name, stdin)
		if err != nil {
			return nil, err
		}
		all = append(all, documents...)
	}
	if len(o.files) > 1 {
		separate(all)
	}
	return all, nil
}

func readFile(name string, stdin io.Reader) ([]*document, error) {
	if name == "-" {
		if file, isFile := stdin.(*os.File); isFile && term.IsTerminal(int(file.Fd())) {
			return nil, errors.New("name the files with the driver's manifests, or pipe them in")
		}
		return readDocuments("the input", stdin)
	}
	if info, err := os.Stat(name); err == nil && info.IsDir() {
		return nil, fmt.Errorf("%s is a directory; name the files in it, or pipe in the output of kubectl kustomize or helm template", name)
	}
	file, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("reading the manifests: %w", err)
	}
	defer func() { _ = file.Close() }()
	return readDocuments(name, file)
}

// showPastHelm returns err, and also prints it on the terminal if Helm 4 runs this program. Helm 4 discards the
// standard error of a post-renderer.
func showPastHelm(err error) error {
	if os.Getenv("HELM_PLUGIN_NAME") == "" {
		return err
	}
	if terminal, openErr := os.OpenFile("/dev/tty", os.O_WRONLY, 0); openErr == nil {
		_, _ = fmt.Fprintln(terminal, "kubectl ha-sidecar inject:", statuscmd.Plain(err.Error()))
		_ = terminal.Close()
	}
	return err
}
