package powercmd

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// applyOffline runs power apply with a kubeconfig that does not exist. The content of the power file is its path.
func applyOffline(t *testing.T, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	cmd := newApply(Files{
		Read: func(path string) ([]byte, error) {
			if path == "invalid" {
				return nil, errors.New("line 1 is wrong")
			}
			return []byte(path), nil
		},
		NeedsLargerImage: func(content []byte) bool { return string(content) == "larger" },
	})

	var out, errOut strings.Builder
	cmd.SetOut(&out)
	cmd.SetErr(&errOut)
	cmd.SilenceUsage = true
	cmd.SilenceErrors = true
	cmd.SetArgs(append(args, "--kubeconfig="+filepath.Join(t.TempDir(), "none")))

	err = cmd.ExecuteContext(t.Context())
	return out.String(), errOut.String(), err
}

func printedSecret(t *testing.T, args ...string) (secret v1.Secret) {
	t.Helper()
	out, _, err := applyOffline(t, append(args, "--dry-run=client")...)
	if err := errors.Join(err, yaml.UnmarshalStrict([]byte(out), &secret)); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return secret
}

func TestDryRunPrintsTheSecretWithoutACluster(t *testing.T) {
	certificate := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(certificate, []byte("ca"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, format := range []string{"yaml", "json"} {
		s := printedSecret(t, "devices", certificate, "-o", format)
		got := strings.Join([]string{s.APIVersion, s.Kind, s.Namespace, s.Name, string(s.Data[fileKey]), string(s.Data["ca.crt"])}, " ")
		if want := "v1 Secret ha-sidecar power devices ca"; got != want {
			t.Errorf("as %s, the Secret has %q, want %q", format, got, want)
		}
	}
}

func TestPrintedSecretIsInTheNamespaceThatWasNamed(t *testing.T) {
	for _, flag := range []string{"-n", "--ha-sidecar-namespace"} {
		if got := printedSecret(t, "devices", "-oyaml", flag, "storage").Namespace; got != "storage" {
			t.Errorf("with %s, the namespace is %s", flag, got)
		}
	}
}

func TestDryRunPrintsNoPasswordUnasked(t *testing.T) {
	out, _, err := applyOffline(t, "devices", "--dry-run")
	if want := "Secret ha-sidecar/power would have power.yaml. Add -o yaml to print it.\n"; err != nil || out != want {
		t.Errorf("%v: %q", err, out)
	}
}

func TestDryRunNamesTheLargerImageOutsideTheManifest(t *testing.T) {
	for file, want := range map[string]bool{"larger": true, "built in": false} {
		out, notes, err := applyOffline(t, file, "--dry-run=client", "-oyaml")
		if err != nil || strings.Contains(out, "image") || strings.Contains(notes, "cluster.power.image") != want {
			t.Errorf("%s: %v: %q, and on stderr %q", file, err, out, notes)
		}
	}
}

func TestDryRunPrintsNothingForBadInput(t *testing.T) {
	for args, want := range map[string]string{
		"invalid --dry-run=client -oyaml":        "line 1 is wrong",
		"devices ca:1 --dry-run=client -oyaml":   "cannot be a key",
		"devices absent --dry-run=client -oyaml": "reading a file",
		"devices -oyaml":                         "-o needs --dry-run=client",
		"devices --dry-run=server":               "choose client or none",
		"devices --dry-run=client -owide":        "choose yaml or json",
	} {
		if out, _, err := applyOffline(t, strings.Fields(args)...); out != "" || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %q and %v, want the error %q", args, out, err, want)
		}
	}
}
