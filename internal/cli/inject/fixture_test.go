package inject

import (
	"os"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/ha-sidecar/ha-sidecar/cmd/ha-sidecar/app"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
)

// fixtures are the files in testdata, without .yaml.
var fixtures = []string{"chart", "share", "local"}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func contentOf(t testing.TB, file string) string {
	t.Helper()
	data, err := os.ReadFile(file)
	must(t, err)
	return string(data)
}

func fixture(t testing.TB, name string) string { return contentOf(t, "testdata/"+name+".yaml") }

func run(input string, args ...string) (stdout, stderr string, code int) {
	var out, errs strings.Builder
	cmd := New(app.CheckArgs)
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	cmd.SetIn(strings.NewReader(input))
	cmd.SetOut(&out)
	cmd.SetErr(&errs)
	cmd.SetArgs(append([]string{"--image=registry.example.com/ha-sidecar:1.0"}, args...))
	code = statuscmd.Exit(cmd.ExecuteC())
	return out.String(), errs.String(), code
}

func inject(t testing.TB, input string, args ...string) string {
	t.Helper()
	stdout, stderr, code := run(input, args...)
	if code != 0 {
		t.Fatalf("inject %q exits with %d: %s", args, code, stderr)
	}
	return stdout
}

func workloadsOf(t *testing.T, manifests string) (workloads []appsv1.Deployment) {
	t.Helper()
	documents, err := readDocuments("the output", strings.NewReader(manifests))
	must(t, err)
	found, err := findObjects(documents)
	must(t, err)
	for _, w := range found.workloads {
		workloads = append(workloads, w.Deployment)
	}
	return workloads
}

func csiDriver(name string) string {
	return "---\n{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: " + name + "}}\n"
}

// upstream returns a container for a line such as "csi-attacher:v4.0.0 --timeout=1m". It is named after its image.
func upstream(line string) v1.Container {
	words := strings.Fields(line)
	name, _, _ := strings.Cut(words[0], ":")
	return v1.Container{
		Name: name, Image: "registry.example.com/" + words[0], Args: words[1:],
		VolumeMounts: []v1.VolumeMount{{Name: "socket", MountPath: "/run/csi"}},
	}
}

// deployment has a container for each part of a text such as "csi-attacher -v=2; csi-resizer".
func deployment(name, containers string, changes ...func(*v1.PodSpec)) string {
	d := appsv1.Deployment{TypeMeta: metav1.TypeMeta{APIVersion: "apps/v1", Kind: "Deployment"}, ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "storage"}}
	for line := range strings.SplitSeq(containers, ";") {
		d.Spec.Template.Spec.Containers = append(d.Spec.Template.Spec.Containers, upstream(line))
	}
	for _, change := range changes {
		change(&d.Spec.Template.Spec)
	}
	text, _ := yaml.Marshal(d)
	return "---\n" + string(text)
}

// driverWith is a CSIDriver and its controller.
func driverWith(containers string, changes ...func(*v1.PodSpec)) string {
	return csiDriver("a.example.com") + deployment("controller", containers, changes...)
}

// wantWords checks that the text has each word, or lacks it if it begins with "!".
func wantWords(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, word := range words {
		if word, lacks := strings.CutPrefix(word, "!"); strings.Contains(text, word) == lacks {
			t.Errorf("%q: want %t in\n%s", word, !lacks, text)
		}
	}
}
