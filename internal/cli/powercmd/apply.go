package powercmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// The names that the chart expects.
const (
	fileKey       = "power.yaml"
	secretVolume  = "ha-sidecar-power"
	defaultSecret = "power"
	agentsSuffix  = "-agents"
)

func newApply(files Files) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "apply FILE [CERTIFICATE...]",
		Short: "Check a power file, and store it in its Secret",
		Long: "apply checks a power file, and stores it in the Secret that ha-sidecar cluster reads, or else in one named " + defaultSecret + ".\n" +
			"Further files, such as ca.crt, are stored under their own names. Other keys of the Secret stay.\n" +
			"With --dry-run=client -o yaml, it prints the Secret " + defaultSecret + " instead, and contacts no cluster. That output has the passwords.",
		Example: "  power apply ha/power.yaml\n  power apply ha/power.yaml ha/ca.crt\n  power apply ha/power.yaml --dry-run=client -o yaml",
		Args:    cobra.MinimumNArgs(1),
	}
	connection := statuscmd.NewConnection(cmd)
	cmd.Flags().Lookup("namespace").Usage = "namespace of the Secret that --dry-run prints; empty: " + release.DefaultName
	var dry dryRun
	dry.addFlags(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := dry.checkFlags(); err != nil {
			return statuscmd.WithCode(exitUsage, err)
		}

		if dry.strategy == dryRunClient {
			namespace := cmp.Or(cmd.Flag("ha-sidecar-namespace").Value.String(), connection.Namespace(), release.DefaultName)
			if err := dry.printSecret(cmd, namespace, files, args); err != nil {
				return statuscmd.WithCode(exitFailed, err)
			}
			return nil
		}

		next, err := apply(cmd.Context(), connection, files, args)
		if err != nil {
			return statuscmd.WithCode(exitFailed, err)
		}
		statuscmd.PrintNext(cmd, next)
		return nil
	}
	return cmd
}

// apply stores the files, of which the first is the power file.
func apply(ctx context.Context, connection *statuscmd.Connection, files Files, paths []string) (status.Next, error) {
	data, err := readFiles(files, paths)
	if err != nil {
		return status.Next{}, fmt.Errorf("%w; nothing was stored", err)
	}

	client, _, err := connection.Open(ctx)
	if err != nil {
		return status.Next{}, err
	}
	installed, err := connection.Find(ctx, "")
	if err != nil {
		return status.Next{}, err
	}
	if installed.Pod.Name == "" {
		return status.Next{}, fmt.Errorf("no leading pod of ha-sidecar cluster was found in namespace %s; try again in a few seconds", installed.Namespace)
	}

	in, err := askLeader(ctx, connection)
	if err != nil {
		return status.Next{}, err
	}

	t := target{Instance: in, image: installed.Container.Image, secrets: client.CoreV1().Secrets(installed.Namespace), files: files}
	if i := slices.IndexFunc(installed.Pod.Spec.Volumes, func(v v1.Volume) bool { return v.Name == secretVolume && v.Secret != nil }); i >= 0 {
		return t.update(ctx, installed.Pod.Spec.Volumes[i].Secret.SecretName, data)
	}
	return t.turnOn(ctx, data)
}

// target is the installation that gets a power file.
type target struct {
	status.Instance
	// image is the one that its leader runs.
	image   string
	secrets coreclient.SecretInterface
	files   Files
}

// turnOn stores the first file, and returns the step that gives its Secret to the release.
func (t target) turnOn(ctx context.Context, data map[string][]byte) (status.Next, error) {
	why := "Secret " + defaultSecret + " has the file. This turns the power fence on, which uses a device only once it is proven."
	values := []string{"cluster.power.secretName=" + defaultSecret}

	if t.lacksAgents(data) {
		build, value := t.largerImage()
		why += " " + build
		values = append(values, value)
	}
	return statuscmd.SetValues(t.Instance, why, values...), store(ctx, t.secrets, defaultSecret, data)
}

// update replaces the file that the pods read, unless they could not start with the new one.
func (t target) update(ctx context.Context, name string, data map[string][]byte) (status.Next, error) {
	present, err := t.secrets.Get(ctx, name, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return status.Next{}, fmt.Errorf("reading Secret %s: %w", name, err)
	}

	// If the present file has such agents too, the user has built an image with them under another name.
	if err == nil && t.lacksAgents(data) && !t.lacksAgents(present.Data) {
		build, value := t.largerImage()
		next := statuscmd.SetValues(t.Instance, build+" Then run power apply again.", value)
		return status.Next{}, statuscmd.WithNext(fmt.Errorf("image %s may lack an agent of this file, so nothing was stored; if it has them all, write Secret %s with kubectl", t.image, name), next)
	}
	return status.Next{Why: "Secret " + name + " has the file. ha-sidecar reads it within about two minutes.", Command: statuscmd.AskAgain}, store(ctx, t.secrets, name, data)
}

func (t target) lacksAgents(data map[string][]byte) bool {
	repository, _, _ := release.SplitImage(t.image)
	return t.files.NeedsLargerImage(data[fileKey]) && !strings.HasSuffix(repository, agentsSuffix)
}

// largerImage says how to build that image, and returns the value of the chart that names it.
func (t target) largerImage() (build, value string) {
	repository, tag, _ := release.SplitImage(t.image)
	repository += agentsSuffix

	build = "Your agents need the larger image. Unless your registry has it, first run make image-agents PUSH=1 IMAGE=" + repository + strings.TrimSuffix(":"+tag, ":") + " in ha-sidecar's source tree."
	return build, "cluster.power.image.repository=" + repository
}

// readFiles returns the data of the Secret. It reads each path once, because that may be a pipe from a program that decrypts.
func readFiles(files Files, paths []string) (map[string][]byte, error) {
	powerFile, err := files.Read(paths[0])
	if err != nil {
		return nil, fmt.Errorf("%s: %w", paths[0], err)
	}

	data := map[string][]byte{fileKey: powerFile}
	for _, path := range paths[1:] {
		key := filepath.Base(path)
		if problems := validation.IsConfigMapKey(key); len(problems) > 0 {
			return nil, fmt.Errorf("%s cannot be a key of the Secret: rename the file, with only letters, digits, '-', '_' and '.'", path)
		}
		if data[key] != nil {
			return nil, errors.New("two of the files would be stored as " + key)
		}

		content, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("reading a file for the Secret: %w", err)
		}
		data[key] = content
	}
	return data, nil
}

func store(ctx context.Context, secrets coreclient.SecretInterface, name string, data map[string][]byte) error {
	_, err := secrets.Create(ctx, &v1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: data}, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		patch, _ := json.Marshal(map[string]any{"data": data}) // it has only bytes
		_, err = secrets.Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	if err != nil {
		return fmt.Errorf("writing Secret %s: %w", name, err)
	}
	return nil
}
