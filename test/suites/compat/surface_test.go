//go:build integration

package compat

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const module = "github.com/ha-sidecar/ha-sidecar"

// Intended differences from the releases, each with its reason. The changelog has an upgrade step for each.
var (
	// changedAPI has names as apidiff prints them, such as pkg/attach.View.
	changedAPI = map[string]string{}
	// changedFlags has the flags with a new type or default, such as "hold-off" and "hold-off of cluster".
	changedFlags = map[string]string{}
	// goneNames has events and metrics.
	goneNames = map[string]string{}
	// changedValues has the chart's values with a new default.
	changedValues = map[string]string{
		"cluster.enabled": "null in place of false: values that name no driver were refused, and now install ha-sidecar cluster",
	}
)

func output(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	path, err := rig.Program(program)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), path, args...)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v: %s", program, err, stderr.String())
	}
	return string(out)
}

// unpack writes the source of a release to a temporary directory, for a test that does not need its program.
func unpack(t *testing.T, commit string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	archive := filepath.Join(t.TempDir(), "source.tar")

	git := exec.CommandContext(t.Context(), "git", "-C", root(t), "archive", "--output", archive, commit)
	if out, err := git.CombinedOutput(); err != nil {
		t.Fatalf("reading the release %s from git: %v: %sThis test needs a clone with its history. In a shallow one, run git fetch --unshallow.", commit, err, out)
	}

	tar := exec.CommandContext(t.Context(), "tar", "-xf", archive, "-C", dir)
	if out, err := tar.CombinedOutput(); err != nil {
		t.Fatalf("unpacking the release %s: %v: %s", commit, err, out)
	}
	return dir
}

// promised are the packages of docs/sidecar/library.md.
var promised = []string{
	"./pkg/attach", "./pkg/attach/cache", "./pkg/csiclient", "./pkg/hacontroller", "./pkg/kri", "./pkg/kri/agent", "./pkg/kri/container",
	"./pkg/nodecontroller", "./pkg/provisioner", "./pkg/provisioner/csiprovisioner",
}

// CI runs this test by itself, so it needs only bin/apidiff and the git history.
func TestExportedAPIStays(t *testing.T) { forEachRelease(t, exportedAPIStays) }

func exportedAPIStays(t *testing.T, last release) {
	old := unpack(t, last.commit)
	for line := range strings.Lines(output(t, root(t), "apidiff", append([]string{old, "."}, promised...)...)) {
		line = strings.TrimPrefix(strings.TrimSpace(line), module+"/")
		name, _, _ := strings.Cut(line, ": ")
		if changedAPI[name] == "" {
			t.Error(line)
		}
	}
}

// flagLine is a line of --help: the flag, its type, and its description.
var flagLine = regexp.MustCompile(`^\s+(?:-\w, )?--([a-z0-9-]+)(?:\[=true\|false\])?(?: (\S+))?\s{2,}(.*)$`)

var defaultOf = regexp.MustCompile(`\(default (.*)\)$`)

// flagsOf returns the type and default of each flag.
func flagsOf(help string) map[string]string {
	flags := map[string]string{}
	for line := range strings.Lines(help) {
		if m := flagLine.FindStringSubmatch(strings.TrimRight(line, "\n")); m != nil {
			flags[m[1]] = m[2]
			if d := defaultOf.FindStringSubmatch(m[3]); d != nil {
				flags[m[1]] += " " + d[1]
			}
		}
	}
	return flags
}

// flagsOfCommands adds the flags of the other commands to the sidecar's.
func flagsOfCommands(t *testing.T, program string) map[string]string {
	flags := flagsOf(output(t, "", program, "--help"))
	for _, command := range []string{"node-monitor", "cluster", "power test"} {
		args := strings.Fields(command)
		for name, flag := range flagsOf(output(t, "", program, append(args, "--help")...)) {
			flags[name+" of "+command] = flag
		}
	}
	return flags
}

func TestFlagsStay(t *testing.T) { forEachRelease(t, flagsStay) }

func flagsStay(t *testing.T, last release) {
	old, now := flagsOfCommands(t, last.Program), flagsOfCommands(t, rig.Current.Program)
	if len(old) < 50 {
		t.Fatalf("the help of the release has %d flags", len(old))
	}
	for name, was := range old {
		if is, ok := now[name]; !ok {
			t.Errorf("--%s is gone", name)
		} else if is != was && changedFlags[name] == "" {
			t.Errorf("--%s is %q, was %q", name, is, was)
		}
	}
}

// flatten stores a chart's values by their dotted path.
func flatten(at string, value any, into map[string]any) {
	if m, ok := value.(map[string]any); ok && len(m) > 0 {
		for key, v := range m {
			flatten(strings.TrimPrefix(at+"."+key, "."), v, into)
		}
		return
	}
	into[at] = value
}

func valuesOf(t *testing.T, chart string) map[string]any {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(root(t), chart, "values.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var values map[string]any
	if err := yaml.Unmarshal(content, &values); err != nil {
		t.Fatal(err)
	}
	found := map[string]any{}
	flatten("", values, found)
	return found
}

func TestChartValuesStay(t *testing.T) { forEachRelease(t, chartValuesStay) }

func chartValuesStay(t *testing.T, last release) {
	now := valuesOf(t, rig.Current.Chart)
	for name, was := range valuesOf(t, last.Chart) {
		if is, ok := now[name]; !ok {
			t.Errorf("%s is gone", name)
		} else if !reflect.DeepEqual(is, was) && changedValues[name] == "" {
			t.Errorf("%s is %v, was %v", name, is, was)
		}
	}
}

func TestReusedValuesRender(t *testing.T) { forEachRelease(t, reusedValuesRender) }

// helm upgrade --reuse-values replaces the chart's values by the release's, which lack all newer keys.
func reusedValuesRender(t *testing.T, last release) {
	chart := t.TempDir()
	rig.Must(t, os.CopyFS(chart, os.DirFS(filepath.Join(root(t), rig.Current.Chart))))
	values, err := os.ReadFile(filepath.Join(root(t), last.Chart, "values.yaml"))
	rig.Must(t, err)
	rig.Must(t, os.WriteFile(filepath.Join(chart, "values.yaml"), values, 0o600))
	const driver = ",driver.name=csi.example.com,driver.image.repository=driver,driver.image.tag=v1"
	sets := []string{
		"failover.mode=observe" + driver, "failover.mode=enforce" + driver, "provisioner.nodeDeployment.enabled=true" + driver,
		"sidecar.controllers={*,resizer,snapshotter}" + driver,
		"cluster.enabled=true,cluster.power.secretName=power,failover.mode=enforce",
	}
	for _, set := range sets {
		set += ",sidecar.image.repository=ha-sidecar"
		reused := output(t, root(t), "helm", "template", "csi", chart, "--set", set)
		merged := output(t, root(t), "helm", "template", "csi", rig.Current.Chart, "--values", filepath.Join(last.Chart, "values.yaml"), "--set", set)
		if diff := cmp.Diff(merged, reused); diff != "" {
			t.Errorf("with %s (-with the new defaults +without them):\n%s", set, diff)
		}
	}
}

var (
	eventRow   = regexp.MustCompile(`(?m)^\| ([A-Z][A-Za-z]+(?:, [A-Z][A-Za-z]+)*) \|`)
	headerRow  = regexp.MustCompile(`(?m)^\|.*\n\|---`)
	metricName = regexp.MustCompile(`\b(?:ha_sidecar|csi_sidecar|controller_persistent|csistoragecapacities)_[a-z_]*[a-z]`)
)

// named returns the events and metrics in the reference pages, which test/suites/docs checks against the code.
func named(t *testing.T, root string) map[string]bool {
	t.Helper()
	var page []byte
	for _, file := range []string{"events.md", "metrics.md", "stored-data.md"} {
		content, err := os.ReadFile(filepath.Join(root, "docs", "reference", file))
		rig.Must(t, err)
		page = append(page, content...)
	}
	names := map[string]bool{}
	for _, row := range eventRow.FindAllStringSubmatch(headerRow.ReplaceAllString(string(page), ""), -1) {
		for _, event := range strings.Split(row[1], ", ") {
			names[event] = true
		}
	}
	for _, metric := range metricName.FindAllString(string(page), -1) {
		names[metric] = true
	}
	return names
}

// Alerts and scripts depend on these names.
func TestEventsAndMetricsStay(t *testing.T) { forEachRelease(t, eventsAndMetricsStay) }

func eventsAndMetricsStay(t *testing.T, last release) {
	old := named(t, filepath.Join(root(t), last.source))
	if len(old) < 60 {
		t.Fatalf("the release names %d events and metrics", len(old))
	}
	now := named(t, root(t))
	for name := range old {
		if !now[name] && goneNames[name] == "" {
			t.Errorf("%s is gone", name)
		}
	}
}
