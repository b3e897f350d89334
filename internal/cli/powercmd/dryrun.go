package powercmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// The values of --dry-run, as in kubectl.
const (
	dryRunNone   = "none"
	dryRunClient = "client"
)

// dryRun has the flags with which power apply prints its Secret, for a user who stores that in another way.
type dryRun struct {
	strategy, output string
}

func (d *dryRun) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&d.strategy, "dry-run", dryRunNone, "client: check the files, and contact no cluster")
	fs.Lookup("dry-run").NoOptDefVal = dryRunClient
	fs.StringVarP(&d.output, "output", "o", "", "with --dry-run=client, print the Secret as yaml or json")
}

func (d *dryRun) checkFlags() error {
	switch {
	case d.strategy != dryRunNone && d.strategy != dryRunClient:
		return fmt.Errorf("--dry-run=%s: choose client or none", d.strategy)
	case !slices.Contains([]string{"", "yaml", "json"}, d.output):
		return fmt.Errorf("-o %s: choose yaml or json", d.output)
	case d.output != "" && d.strategy == dryRunNone:
		// A user who wants only the manifest must not change the file that a running ha-sidecar reads.
		return errors.New("-o needs --dry-run=client")
	}
	return nil
}

// printSecret prints the Secret for the files, of which the first is the power file. Without -o it prints only the keys,
// because the data has passwords.
func (d *dryRun) printSecret(cmd *cobra.Command, namespace string, files Files, paths []string) error {
	data, err := readFiles(files, paths)
	if err != nil {
		return err
	}

	if files.NeedsLargerImage(data[fileKey]) {
		cmd.PrintErrln("This file has an agent that is not built in. Before you store it, name an image with that agent in cluster.power.image.repository, or ha-sidecar does not start.")
	}

	secret := &v1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: defaultSecret},
		Data:       data,
	}
	var text []byte
	switch d.output {
	case "yaml":
		text, err = yaml.Marshal(secret)
	case "json":
		text, err = json.MarshalIndent(secret, "", "    ")
	default:
		keys := strings.Join(slices.Sorted(maps.Keys(data)), ", ")
		text = fmt.Appendf(nil, "Secret %s/%s would have %s. Add -o yaml to print it.", namespace, defaultSecret, keys)
	}
	if err != nil {
		return fmt.Errorf("encoding the Secret: %w", err)
	}

	if _, err := fmt.Fprintln(cmd.OutOrStdout(), strings.TrimSpace(string(text))); err != nil {
		return fmt.Errorf("printing the Secret: %w", err)
	}
	return nil
}
