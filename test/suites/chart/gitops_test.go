//go:build integration

package chart

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

// gitOpsExamples returns the manifests of the manual as one file.
func gitOpsExamples(t *testing.T) string {
	t.Helper()
	return strings.Join(linesOf(t, "docs/setup/gitops.md", "(?s)```yaml\n(.*?)```"), "---\n")
}

// renderExample renders the chart that an example names, with the example's values. Both are given by their dotted paths.
func renderExample(t *testing.T, kind, chartField, valuesField string) []*unstructured.Unstructured {
	t.Helper()
	var example unstructured.Unstructured
	read(t, parse(t, gitOpsExamples(t)), kind, &example)
	chart, _, err := unstructured.NestedString(example.Object, strings.Split(chartField, ".")...)
	must(t, err)
	values, _, err := unstructured.NestedMap(example.Object, strings.Split(valuesField, ".")...)
	must(t, err)

	root, err := rig.Root()
	must(t, err)
	text, err := json.Marshal(values)
	must(t, err)
	manifest, err := helm(t, "template", example.GetName(), filepath.Join(root, chart), "--namespace=ha-sidecar", "-f", saveAs(t, "values.yaml", string(text)))
	if err != nil {
		t.Fatalf("%s: %v: %s", kind, err, manifest)
	}
	return parse(t, manifest)
}

func TestGitOpsExamplesInstallTheClusterWithAFence(t *testing.T) {
	t.Parallel()
	for tool, objects := range map[string][]*unstructured.Unstructured{
		"Flux":    renderExample(t, "HelmRelease", "spec.chart.spec.chart", "spec.values"),
		"Argo CD": renderExample(t, "Application", "spec.source.path", "spec.source.helm.valuesObject"),
	} {
		var deployment appsv1.Deployment
		read(t, objects, "Deployment", &deployment)

		args := container(t, deployment.Spec.Template.Spec, "ha-sidecar").Args
		if deployment.Name != release.DefaultName || args[0] != "cluster" || !slices.Contains(args, "--class-fences=fast=detach") {
			t.Errorf("with %s, Deployment %s has the arguments %v", tool, deployment.Name, args)
		}
	}
}

func TestArgoCDExampleHasWhatHelmWouldLookUp(t *testing.T) {
	t.Parallel()
	objects := renderExample(t, "Application", "spec.source.path", "spec.source.helm.valuesObject")

	mayEvict := slices.Contains(granted(t, objects), "pods/eviction: create")
	if !mayEvict || !hasObject(objects, "Job", "-cleanup") {
		t.Errorf("it may finish a move: %t; its objects are %q", mayEvict, kinds(objects))
	}
}

// downloadModule returns the directory of a Go module, which must have the checksum sum.
func downloadModule(t *testing.T, module, sum string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "mod", "download", "-json", module)
	cmd.Dir = t.TempDir() // outside our module, so that go.sum is not changed
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("downloading %s: %v: %s", module, err, out)
	}

	var got struct{ Dir, Sum string }
	must(t, json.Unmarshal(out, &got))
	if got.Sum != sum {
		t.Fatalf("%s has the checksum %s, want %s", module, got.Sum, sum)
	}
	return got.Dir
}

// Unlike a library for JSON schemas, the API server also applies the CEL rules of a CRD, and refuses unknown fields.
func TestGitOpsExamplesFitTheirCRDs(t *testing.T) {
	api, err := testcluster.Start(t.Context(), testcluster.Config{Without: []string{"kube-controller-manager", "kube-scheduler"}})
	must(t, err)
	t.Cleanup(func() { must(t, api.Stop()) })
	user := newHelmUser(t, api.Kubeconfig(), "helm")

	for _, crd := range []struct{ singular, module, sum, file string }{
		{"gitrepository", "github.com/fluxcd/source-controller@v1.10.4", "h1:dZbfnpkICpvqr8HaLSVZ6iGlh3Jz+UG6VPqNKKY49kw=", "config/crd/bases/source.toolkit.fluxcd.io_gitrepositories.yaml"},
		{"helmrelease", "github.com/fluxcd/helm-controller@v1.7.3", "h1:lx3PgLabewFetS3j37GSX6pIb1GI4QZtG5Pg5Tg3XRo=", "config/crd/bases/helm.toolkit.fluxcd.io_helmreleases.yaml"},
		{"application", "github.com/argoproj/argo-cd/v3@v3.6.7", "h1:VgPaKL/JHitxlfWvoOk91lMJXMRXm1GPcDgdi3pCFW0=", "manifests/crds/application-crd.yaml"},
	} {
		file := release.ShellWord(filepath.Join(downloadModule(t, crd.module, crd.sum), crd.file))
		user.run("kubectl create -f " + file)

		// The wait for a condition fails while the list of conditions is null.
		user.run("kubectl wait --for=jsonpath={.status.acceptedNames.singular}=" + crd.singular + " --timeout=2m -f " + file)
		user.run("kubectl wait --for=condition=Established --timeout=2m -f " + file)
	}
	user.run("kubectl create namespace argocd")

	const apply = "kubectl apply --server-side --validate=strict -f "
	examples := gitOpsExamples(t)
	user.run(apply + release.ShellWord(saveAs(t, "examples.yaml", examples)))

	// This shows that the fields of each kind are checked.
	for _, field := range []string{"commit", "disableWait", "valuesObject"} {
		misspelt := strings.Replace(examples, field+":", field+"s:", 1)
		if out, err := user.try(apply + release.ShellWord(saveAs(t, "misspelt.yaml", misspelt))); err == nil || !strings.Contains(out, field+"s") {
			t.Errorf("with the field %ss: %v: %s", field, err, out)
		}
	}
}
