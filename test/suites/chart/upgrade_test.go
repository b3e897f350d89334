//go:build integration

package chart

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

// linesOf returns the first group of each match of a pattern in a file of the repository. There must be one.
func linesOf(t *testing.T, file, pattern string) (found []string) {
	t.Helper()
	root, err := rig.Root()
	must(t, err)
	text, err := os.ReadFile(filepath.Join(root, file))
	must(t, err)

	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
		found = append(found, m[1])
	}
	if found == nil {
		t.Fatalf("%s has no %s", file, pattern)
	}
	return found
}

// A node does not pull a tag that it has already, so an upgrade to the same tag would keep the old program.
func TestManualGivesEachBuildItsOwnTag(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"README.md", "docs/guide.md", "docs/setup/share.md", "docs/setup/power-fence.md"} {
		for _, tag := range linesOf(t, file, `\bIMAGE=[\w./-]+:(\S+)`) {
			if tag != "$TAG" {
				t.Errorf("%s builds the tag %s", file, tag)
			}
		}
	}

	for _, file := range []string{"README.md", "docs/guide.md"} {
		linesOf(t, file, `(?m)^TAG=\$\((date .*%S)\)`)
	}
}

func TestUpgradeOfTheManualLeavesNoPodOnTheOldImage(t *testing.T) {
	t.Parallel()
	var upgrade []string
	for _, value := range linesOf(t, "docs/operate/upgrade.md", `--set (\S*image\b\S+)`) {
		upgrade = append(upgrade, strings.ReplaceAll(value, "$IMAGE", "ha-sidecar:new"))
	}

	const agents = "cluster.power.image.repository=agents"
	for _, installed := range [][]string{
		{"image=ha-sidecar:old"},
		{"image=", "sidecar.image.repository=ha-sidecar:old"},
		{"sidecar.image.tag=old"},
		{"sidecar.image.digest=" + digest},
		{agents},
		{agents, "cluster.power.image.tag=old"},
		{agents, "cluster.power.image.digest=" + digest},
	} {
		replica, monitor := clusterPods(t, slices.Concat(installed, upgrade)...)
		for _, c := range slices.Concat(replica.Containers, monitor.Containers) {
			if !strings.HasSuffix(c.Image, ":new") {
				t.Errorf("after an install with %q, %s runs %s", installed, c.Name, c.Image)
			}
		}
	}
}

func TestCopyOfTheDefaultsIsCurrent(t *testing.T) {
	t.Parallel()
	valuesIn := func(file string) (values map[string]any) {
		text, err := os.ReadFile(filepath.Join(path(t), file))
		must(t, err)
		must(t, yaml.Unmarshal(text, &values))
		return values
	}

	if diff := cmp.Diff(valuesIn("values.yaml"), valuesIn("files/defaults.yaml")); diff != "" {
		t.Errorf("files/defaults.yaml is stale: run make generate (-values.yaml +the copy):\n%s", diff)
	}
}

// helmUser pastes commands into a shell that has one version of Helm, kubectl and the plugin.
type helmUser struct {
	t   *testing.T
	dir string
	env []string
}

func newHelmUser(t *testing.T, kubeconfig, helm string) helmUser {
	t.Helper()
	dir := t.TempDir()
	for name, program := range map[string]string{"helm": helm, "kubectl": "kubernetes/kubectl", "kubectl-ha_sidecar": "kubectl-ha_sidecar"} {
		file, err := rig.Program(program)
		must(t, err)
		must(t, os.Symlink(file, filepath.Join(dir, name)))
	}

	return helmUser{t, dir, append(withRareGC(), "PATH="+dir+":"+os.Getenv("PATH"), "KUBECONFIG="+kubeconfig, "XDG_CACHE_HOME="+dir)}
}

func (u helmUser) try(line string) (string, error) {
	cmd := exec.CommandContext(u.t.Context(), "sh", "-c", line)
	cmd.Dir, cmd.Env = u.dir, u.env
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (u helmUser) run(line string) string {
	u.t.Helper()
	out, err := u.try(line)
	if err != nil {
		u.t.Fatalf("%s: %v: %s", line, err, out)
	}
	return out
}

// wantManifest checks that the release has each word, or lacks it if it begins with "!".
func (u helmUser) wantManifest(when string, words ...string) {
	u.t.Helper()
	manifest := u.run("helm get manifest ha-sidecar -n ha-sidecar")
	for _, word := range words {
		if text, lacks := strings.CutPrefix(word, "!"); strings.Contains(manifest, text) == lacks {
			u.t.Errorf("%s, want %s in the release", when, word)
		}
	}
}

func TestNoValueOutlastsItsRemovalUnseen(t *testing.T) {
	api, err := testcluster.Start(t.Context(), testcluster.Config{Without: []string{"kube-controller-manager", "kube-scheduler"}})
	must(t, err)
	t.Cleanup(func() { must(t, api.Stop()) })

	for _, helm := range []string{"helm", "helm3"} {
		t.Run(helm, func(t *testing.T) { noValueOutlastsItsRemovalUnseen(t, newHelmUser(t, api.Kubeconfig(), helm)) })
	}
}

func noValueOutlastsItsRemovalUnseen(t *testing.T, user helmUser) {
	const (
		upgrade = `helm upgrade ha-sidecar "$(kubectl ha-sidecar chart)" -n ha-sidecar `
		risky   = "--set failover.requireProof=false,cluster.fences.fast=detach,podSecurityContext=null --set 'failover.fenceAddresses={InternalIP}'"
	)
	must(t, os.WriteFile(filepath.Join(user.dir, "clean.yaml"), []byte("{cluster: {enabled: true}, sidecar: {image: {repository: ha-sidecar}}}"), 0o600))
	user.run("helm install ha-sidecar " + release.ShellWord(path(t)) + " -n ha-sidecar --create-namespace -f clean.yaml " + risky)
	defer user.run("helm uninstall ha-sidecar -n ha-sidecar --no-hooks")

	// Helm now stores the user's values as the chart's defaults.
	user.run(upgrade + "--reuse-values --set replicas=3")
	user.run(release.Upgrade(release.DefaultName, release.DefaultName, "failover.scope=opt-in"))
	user.wantManifest("after two changes", "replicas: 3", "--failover-scope=opt-in", "--require-proof=false", "fast=detach", "--fence-addresses", "!fsGroup")

	user.run(upgrade + "--reuse-values")
	user.run(upgrade + "-f clean.yaml")
	user.wantManifest("with a clean values file", "!--require-proof=false", "!fast=detach", "!--fence-addresses", "fsGroup")

	user.run(upgrade + "-f clean.yaml " + risky)
	user.run(release.Upgrade(release.DefaultName, release.DefaultName, "failover.requireProof=null"))
	user.wantManifest("after the removal of one value", "!--require-proof=false", "fast=detach")

	// With --reuse-values, the same removal only hides the value.
	user.run(upgrade + "-f clean.yaml " + risky)
	user.run(upgrade + "--reuse-values --set failover.requireProof=null")
	out, err := user.try(release.Upgrade(release.DefaultName, release.DefaultName, "replicas=3"))
	remedy := regexp.MustCompile(`show: failover.requireProof=false\..* with the chart (\S+) and (\S+),`).FindStringSubmatch(out)
	if err == nil || remedy == nil {
		t.Fatalf("with a hidden value: %v: %.500s", err, out)
	}

	user.run("helm upgrade ha-sidecar -n ha-sidecar " + remedy[1] + " " + remedy[2])
	user.run(release.Upgrade(release.DefaultName, release.DefaultName, "replicas=3"))
	user.wantManifest("after the remedy", "!--require-proof=false", "fast=detach", "replicas: 3")
}

func TestUpgradeThatDropsTheValuesOfASidecarIsRefused(t *testing.T) {
	api, err := testcluster.Start(t.Context(), testcluster.Config{Without: []string{"kube-controller-manager", "kube-scheduler"}})
	must(t, err)
	t.Cleanup(func() { must(t, api.Stop()) })
	user := newHelmUser(t, api.Kubeconfig(), "helm")
	chart := " " + release.ShellWord(path(t)) + " --no-hooks --set "

	for name, values := range map[string][]string{"pod": with(), "injected": injectedValues(), "nodes": perNode()} {
		user.run("helm install " + name + chart + release.ShellWord(strings.Join(values, ",")))

		out, err := user.try("helm upgrade " + name + chart + "image=ha-sidecar:new")
		if err == nil || !strings.Contains(out, "is a driver's sidecar") {
			t.Errorf("%s: %v: %.300s", name, err, out)
		}
	}

	// The sidecars of other releases in the namespace do not count.
	user.run("helm install all" + chart + "image=ha-sidecar")
	user.run("helm upgrade all" + chart + "image=ha-sidecar:new")
}
