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

	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

const module = "github.com/ha-sidecar/ha-sidecar"

// Intended differences from the last release, with reasons. Empty these at each release.
var (
	changedAPI    = map[string]string{}
	changedFlags  = map[string]string{}
	changedValues = map[string]string{
		"priorityClassName":        "some clusters admit no pod with the old one outside kube-system",
		"sidecar.image.repository": "the old default named a third party's image",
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

func TestExportedAPIStays(t *testing.T) {
	old := filepath.Join(root(t), "bin", "released", "source")
	for line := range strings.Lines(output(t, root(t), "apidiff", old, ".", "./pkg/...", "./cmd/ha-sidecar/app")) {
		line = strings.TrimPrefix(strings.TrimSpace(line), module+"/")
		if name, _, _ := strings.Cut(line, ": "); changedAPI[name] == "" {
			t.Error(line)
		}
	}
}

// flagLine is a line of --help: the flag, its type, and its description.
var flagLine = regexp.MustCompile(`^\s+(?:-\w, )?--([a-z0-9-]+)(?: (\S+))?\s{2,}(.*)$`)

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

func TestFlagsStay(t *testing.T) {
	old := flagsOf(output(t, "", last.Program, "--help"))
	now := flagsOf(output(t, "", rig.Current.Program, "--help"))
	if len(old) < 50 {
		t.Fatalf("the help of the last release has %d flags", len(old))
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

func TestChartValuesStay(t *testing.T) {
	now := valuesOf(t, rig.Current.Chart)
	for name, was := range valuesOf(t, last.Chart) {
		if is, ok := now[name]; !ok {
			t.Errorf("%s is gone", name)
		} else if !reflect.DeepEqual(is, was) && changedValues[name] == "" {
			t.Errorf("%s is %v, was %v", name, is, was)
		}
	}
	// A full copy of the last release's values still renders.
	out := output(t, root(t), "helm", "template", "csi", rig.Current.Chart, "--namespace", "csi-example",
		"--values", filepath.Join(last.Chart, "values.yaml"),
		"--set", "driver.name=csi.example.com,driver.image.repository=driver,driver.image.tag=v1,priorityClassName=system-cluster-critical")
	if !strings.Contains(out, "priorityClassName: system-cluster-critical") {
		t.Error("the old priority class can no longer be set")
	}
}

var (
	eventRow   = regexp.MustCompile(`(?m)^\| ([A-Z][A-Za-z]+(?:, [A-Z][A-Za-z]+)*) \|`)
	metricName = regexp.MustCompile(`\b(?:ha_sidecar|csi_sidecar|controller_persistent|csistoragecapacities)_[a-z_]*[a-z]`)
)

// named returns the events and metrics in a page of docs/, which test/docs checks against the code.
func named(t *testing.T, root, file string) map[string]bool {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(root, "docs", file))
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, row := range eventRow.FindAllStringSubmatch(string(page), -1) {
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
func TestEventsAndMetricsStay(t *testing.T) {
	old := named(t, filepath.Join(root(t), "bin", "released", "source"), "operations.md")
	if len(old) < 60 {
		t.Fatalf("the last release names %d events and metrics", len(old))
	}
	events, metrics, objects := named(t, root(t), "events.md"), named(t, root(t), "metrics.md"), named(t, root(t), "objects.md")
	for name := range old {
		if !events[name] && !metrics[name] && !objects[name] {
			t.Errorf("%s is gone", name)
		}
	}
}
