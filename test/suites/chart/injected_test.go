//go:build integration

package chart

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

// injectedValues are like those that inject writes.
func injectedValues(values ...string) []string {
	return append([]string{
		"deployment.create=false", "deployment.injected=true", "serviceAccount.create=false", "serviceAccount.name=csi-controller",
		"driver.name=csi.example.com", "sidecar.image.repository=ha-sidecar",
	}, values...)
}

func diskDriver(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../../internal/cli/inject/testdata/chart.yaml")
	must(t, err)
	return string(text)
}

// renderWithValues renders the chart with files of values, of which a later one wins.
func renderWithValues(t *testing.T, files ...string) string {
	t.Helper()
	args := []string{"template", "csi", path(t), "--namespace=storage"}
	for _, text := range files {
		file := filepath.Join(t.TempDir(), "values.yaml")
		must(t, os.WriteFile(file, []byte(text), 0o600))
		args = append(args, "--values="+file)
	}

	out, err := helm(t, args...)
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return out
}

func TestRolesOfAnInjectedSidecarDoNotDependOnItsControllers(t *testing.T) {
	t.Parallel()
	common := injectedValues("rbac.admissionPolicy=true", "nodeMonitor.enabled=false")
	few := render(t, path(t), append(slices.Clone(common), "sidecar.controllers={provisioner}")...)
	all := render(t, path(t), append(slices.Clone(common), allControllers, "provisioner.capacity=true")...)

	if diff := gocmp.Diff(all, few); diff != "" {
		t.Errorf("(-all controllers +one):\n%s", diff)
	}
	if !slices.Contains(granted(t, few), "volumesnapshotcontents/status.snapshot.storage.k8s.io: patch") {
		t.Errorf("the snapshotter's rights are not in %q", granted(t, few))
	}
}

// Helm's --reset-then-reuse-values puts the new values on top of the release's earlier ones.
func TestNewValuesOfInjectKeepTheUsersAndReplaceItsOwn(t *testing.T) {
	t.Parallel()
	const ofUser = "{rbac: {admissionPolicy: false}, nodeMonitor: {enabled: false}, monitoring: {podMonitor: {enabled: true}}, imagePullSecrets: [{name: mine}]}"
	oldVersion := strings.ReplaceAll(diskDriver(t), "{app: disk-controller}", "{component: controller}")
	earlier := injected(t, oldVersion, "-o=values", "--mode=enforce", "--fence=detach", "--arg=--failover-scope=opt-in", "--image=old@"+digest)
	later := injected(t, diskDriver(t), "-o=values")

	if diff := gocmp.Diff(renderWithValues(t, later, ofUser), renderWithValues(t, earlier, ofUser, later)); diff != "" {
		t.Errorf("(-a fresh install +an upgrade):\n%s", diff)
	}
}

func TestComponentKeepsTheUsersPatches(t *testing.T) {
	t.Parallel()
	const kustomization = `resources: [driver.yaml]
components: [ha-sidecar]
patches:
  - {target: {kind: Deployment}, patch: '[{"op": "replace", "path": "/spec/replicas", "value": 3}]'}
`
	dir := t.TempDir()
	must(t, os.Mkdir(filepath.Join(dir, "ha-sidecar"), 0o755))
	for name, text := range map[string]string{
		"driver.yaml":                   diskDriver(t),
		"kustomization.yaml":            kustomization,
		"ha-sidecar/kustomization.yaml": injected(t, diskDriver(t), "-o=component"),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}

	controller := workloadsIn(t, pipe(t, "", "kubernetes/kubectl", "kustomize", dir))["Deployment/disk-controller"]
	container(t, controller.Spec.Template.Spec, "ha-sidecar")
	if *controller.Spec.Replicas != 3 || len(controller.Spec.Template.Spec.Containers) != 2 {
		t.Errorf("the controller is %+v", controller.Spec)
	}
}

func TestWarningFiresIfTheChartSaysEnforceAndNothingEnforces(t *testing.T) {
	t.Parallel()
	rules, _ := alertsOf(t, injectedValues("failover.mode=enforce")...)
	scenario := func(mode string, firing int) map[string]any {
		const query = `count(ALERTS{alertname="HASidecarNotEnforcing", alertstate="firing", severity="warning"}) or vector(0)`
		return map[string]any{
			"interval":         "1m",
			"input_series":     []map[string]string{{"series": `ha_sidecar_failover_info{job="` + alertJob + `", mode="` + mode + `"}`, "values": "1x20"}},
			"promql_expr_test": []map[string]any{{"expr": query, "eval_time": "11m", "exp_samples": []map[string]any{{"labels": "{}", "value": firing}}}},
		}
	}

	// Cluster b enforces, which must not hide that cluster a does not.
	twoClusters := scenario("observe", 1)
	twoClusters["input_series"] = []map[string]string{
		{"series": `up{job="` + alertJob + `", cluster="a"}`, "values": "0x20"},
		{"series": `up{job="` + alertJob + `", cluster="b"}`, "values": "1x20"},
		{"series": `ha_sidecar_failover_info{job="` + alertJob + `", cluster="b", mode="enforce"}`, "values": "1x20"},
	}

	tests := map[string]any{"rule_files": []string{"rules.yaml"}, "tests": []map[string]any{scenario("enforce", 0), scenario("observe", 1), twoClusters}}
	promtool(t, map[string]any{"rules.yaml": rules, "tests.yaml": tests}, "test rules tests.yaml")
}

func TestWayBackRemovesTheFinalizerFromTheDriversVolumesAlone(t *testing.T) {
	const volume = `---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s, finalizers: [example.com/other, external-provisioner.volume.kubernetes.io/finalizer]},
 spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], csi: {driver: %s, volumeHandle: h}}}
`
	page, err := os.ReadFile("../../../docs/sidecar/install.md")
	must(t, err)
	command := regexp.MustCompile(`(?m)^kubectl get pv .*\n.*`).Find(page)
	kubectl, err := rig.Program("kubernetes/kubectl")
	must(t, err)

	cluster, err := testcluster.Start(t.Context(), testcluster.Config{Without: []string{"kube-controller-manager", "kube-scheduler"}})
	must(t, err)
	t.Cleanup(func() { must(t, cluster.Stop()) })
	t.Setenv("KUBECONFIG", cluster.Kubeconfig())
	t.Setenv("PATH", filepath.Dir(kubectl)+":"+os.Getenv("PATH"))
	volumes := fmt.Sprintf(volume+volume+volume, "a", "nfs.csi.k8s.io", "b", "nfs.csi.k8s.io", "c", "other.example.com")
	pipe(t, volumes, "kubernetes/kubectl", "create", "--filename=-")

	if out, err := exec.CommandContext(t.Context(), "sh", "-c", string(command)).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	left := pipe(t, "", "kubernetes/kubectl", "get", "pv", "--output=jsonpath={.items[*].metadata.finalizers}")
	if strings.Count(left, "external-provisioner") != 1 || strings.Count(left, "example.com/other") != 3 {
		t.Errorf("the finalizers are %s", left)
	}
}
