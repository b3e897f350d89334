// Package chartcmd is "kubectl ha-sidecar chart". helm upgrade needs a chart even to change one value, and Helm does not
// remember where that came from. It does store the chart with the release, and this command unpacks it (ADR 70).
package chartcmd

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
)

const exitFailed = 1

// New returns the command. Its errors are for statuscmd.Exit.
func New() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "chart [RELEASE]",
		Short: "Unpack the chart that is installed, for helm upgrade",
		Long: "chart unpacks the chart of ha-sidecar's Helm release into your cache directory, and prints where it is.\n" +
			"With it, helm upgrade changes a value and keeps the version. It reads the Secret in which Helm stores the release.\n" +
			"The chart has its own defaults, and none of the release's values.",
		Example: "  " + release.Upgrade(release.DefaultName, release.DefaultName, "failover.mode=enforce"),
		Args:    cobra.MaximumNArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
	}
	connection := statuscmd.NewConnection(cmd)
	cmd.Flags().Lookup("namespace").Usage = "namespace of the release; empty: " + release.DefaultName
	synonym := cmd.Flags().Lookup("ha-sidecar-namespace")
	synonym.Hidden = true

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		client, _, err := connection.Open(cmd.Context())
		if err != nil {
			return statuscmd.WithCode(exitFailed, err)
		}

		namespace := cmp.Or(synonym.Value.String(), connection.Namespace(), release.DefaultName)
		dir, err := unpack(cmd.Context(), client, namespace, cmp.Or(append(args, release.DefaultName)...))
		if err != nil {
			return statuscmd.WithCode(exitFailed, err)
		}

		_, err = fmt.Fprintln(cmd.OutOrStdout(), dir)
		return err
	}
	return cmd
}

// storedRelease is how Helm 3 and 4 store a revision of a release.
type storedRelease struct {
	Chart chart
	// Config has the user's values, which helm get values shows.
	Config map[string]any
}

type chart struct {
	Metadata map[string]any
	// Values are the defaults with which Helm has rendered the revision. helm upgrade --reuse-values overwrites them with all
	// values of the previous revision, so they need not be the chart's own.
	Values           map[string]any
	Schema           []byte
	Templates, Files []file
}

type file struct {
	Name string
	Data []byte
}

// unpack writes the chart of a release into a directory, and returns that.
func unpack(ctx context.Context, client kubernetes.Interface, namespace, name string) (string, error) {
	secret, err := findRevision(ctx, client, namespace, name)
	if err != nil {
		return "", err
	}

	stored, err := decode(secret.Data["release"])
	if err != nil {
		return "", fmt.Errorf("reading Helm's Secret %s/%s: %w", namespace, secret.Name, err)
	}

	c := stored.Chart
	if c.Metadata["name"] != release.DefaultName {
		return "", fmt.Errorf("release %s has the chart %q, which is not ha-sidecar's", name, c.Metadata["name"])
	}

	// With the stored defaults, a setting such as failover.requireProof=false would outlast its removal from the user's values.
	defaults, err := c.ownDefaults()
	if err != nil {
		return "", fmt.Errorf("release %s: %w; give helm the chart that you have installed", name, err)
	}

	dir, err := writeToCache(func(dir string) error { return c.write(dir, defaults) })
	if err != nil {
		return "", err
	}

	// The upgrade would reset these values unasked, and one of them may be all that keeps a pod from moving.
	if hidden := hiddenValues("", defaults, c.Values, stored.Config); len(hidden) > 0 {
		return "", fmt.Errorf("release %s runs with values that are not its chart's defaults, and that helm get values does not show: %s. "+
			"They come from --reuse-values, or from an edited values.yaml. Repeat your helm upgrade with the chart %s and --reset-then-reuse-values, "+
			"which resets them, and add --set for each that you want to keep", name, statuscmd.Plain(strings.Join(hidden, ", ")), release.ShellWord(dir))
	}
	return dir, nil
}

// findRevision returns the revision whose values helm upgrade reuses: the last one that is deployed, or else the last.
func findRevision(ctx context.Context, client kubernetes.Interface, namespace, name string) (*v1.Secret, error) {
	list, err := client.CoreV1().Secrets(namespace).List(ctx, metav1.ListOptions{LabelSelector: labels.Set{"owner": "helm", "name": name}.String()})
	if err != nil {
		return nil, fmt.Errorf("listing Helm's Secrets: %w", err)
	}
	if len(list.Items) == 0 {
		return nil, fmt.Errorf("no Secret in namespace %s has a Helm release %s; name yours with RELEASE and -n, or give helm the chart that you have installed", namespace, name)
	}

	revisions := list.Items
	if deployed := slices.DeleteFunc(slices.Clone(revisions), func(s v1.Secret) bool { return s.Labels["status"] != "deployed" }); len(deployed) > 0 {
		revisions = deployed
	}

	number := func(s v1.Secret) int {
		n, _ := strconv.Atoi(s.Labels["version"]) // zero if Helm has not written it
		return n
	}
	return new(slices.MaxFunc(revisions, func(a, b v1.Secret) int { return number(a) - number(b) })), nil
}

func decode(stored []byte) (storedRelease, error) {
	unzipped, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(stored)))
	if err != nil {
		return storedRelease{}, err
	}

	var revision storedRelease
	err = json.NewDecoder(unzipped).Decode(&revision)
	return revision, err
}

// write fails for a file whose name leads out of dir.
func (c chart) write(dir string, defaults map[string]any) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()

	// JSON is YAML too.
	metadata, metadataErr := json.Marshal(c.Metadata)
	values, valuesErr := json.Marshal(defaults)
	if err := errors.Join(metadataErr, valuesErr); err != nil {
		return err
	}

	own := []file{{"Chart.yaml", metadata}, {"values.yaml", values}, {"values.schema.json", c.Schema}}
	for _, f := range slices.Concat(own, c.Templates, c.Files) {
		if err := errors.Join(root.MkdirAll(filepath.Dir(f.Name), 0o700), root.WriteFile(f.Name, f.Data, 0o600)); err != nil {
			return err
		}
	}
	return nil
}
