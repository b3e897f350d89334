//go:build integration

package chart

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"
	"sigs.k8s.io/yaml"

	"github.com/ha-sidecar/ha-sidecar/cmd/ha-sidecar/app"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/inject"
)

// sidecarFlags has the flags of upstream sidecars, separated by spaces, by the controller that replaces each.
type sidecarFlags map[string]string

// runInject returns the output of inject for a driver that has all five sidecars, with the flags of each set in turn.
func runInject(t *testing.T, output string, sets ...sidecarFlags) string {
	t.Helper()
	var containers []any
	for _, controller := range []string{"provisioner", "attacher", "resizer", "snapshotter", "health"} {
		var args []string
		for _, set := range sets {
			args = append(args, strings.Fields(set[controller])...)
		}
		mount := map[string]string{"name": "socket", "mountPath": "/run/csi"}
		containers = append(containers, map[string]any{"name": controller, "image": "csi-" + controller, "args": args, "volumeMounts": []any{mount}})
	}
	pod := map[string]any{"spec": map[string]any{"containers": containers}}
	manifest, err := yaml.Marshal(map[string]any{
		"apiVersion": "apps/v1", "kind": "Deployment", "metadata": map[string]string{"name": "controller"}, "spec": map[string]any{"template": pod},
	})
	must(t, err)

	var stdout, stderr strings.Builder
	cmd := inject.New(app.CheckArgs)
	cmd.SetIn(strings.NewReader(string(manifest)))
	cmd.SetOut(&stdout)
	cmd.SetErr(&stderr)
	cmd.SetArgs([]string{"--image=ha-sidecar:test", "--driver=csi.example.com", "--output=" + output})
	if err := cmd.Execute(); err != nil {
		t.Fatalf("inject refuses %v: %v", sets, err)
	}
	return stdout.String()
}

func programFlags() (*app.Options, *pflag.FlagSet) {
	options, flags := app.NewOptions(), pflag.NewFlagSet("ha-sidecar", pflag.ContinueOnError)
	options.AddFlags(flags)
	return options, flags
}

// settingsOf returns what a command line means to ha-sidecar, so that two spellings of one setting are equal.
func settingsOf(t *testing.T, args []string) map[string]string {
	t.Helper()
	options, flags := programFlags()
	must(t, flags.Parse(args))

	settings := map[string]string{}
	flags.VisitAll(func(f *pflag.Flag) { settings[f.Name] = f.Value.String() })

	resizer := options.Resizer
	settings["resizer-timeout"] = cmp.Or(resizer.Timeout, max(resizer.ResizeTimeout, resizer.ModifyTimeout), options.Timeout).String()
	const gate = "VolumeAttributesClass"
	settings["resizer-feature-gates"] = cmp.Or(options.Upstream.ResizerGates[gate], options.Upstream.FeatureGates[gate], "true")

	// The chart sets these itself, or they are part of the settings above.
	for _, name := range []string{"csi-address", "v", "leader-election-retry-period", "resize-timeout", "modify-timeout"} {
		delete(settings, name)
	}
	return settings
}

// eachUpstreamFlag returns one case for each flag that the chart translates, with a value that is not the default.
func eachUpstreamFlag(t *testing.T) (cases []sidecarFlags) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path(t), "files", "upstream-flags.yaml"))
	must(t, err)
	var tables struct{ Names map[string]map[string]string }
	must(t, yaml.Unmarshal(text, &tables))

	_, flags := programFlags()
	for _, controller := range slices.Sorted(maps.Keys(tables.Names)) {
		for _, name := range slices.Sorted(maps.Keys(tables.Names[controller])) {
			// On each node, the chart sets other flags than inject does, and takes these from its own values.
			if name == "node-deployment" {
				continue
			}

			flag := flags.Lookup(tables.Names[controller][name])
			byType := map[string]string{"duration": "45s", "int": "12", "float32": "12", "bool": strconv.FormatBool(flag.DefValue != "true")}
			value := cmp.Or(byType[flag.Value.Type()], "json")
			switch name {
			case "extra-create-metadata":
				value = "true"
			case "capacity-ownerref-level":
				value = "2 --enable-capacity"
			}
			cases = append(cases, sidecarFlags{controller: "--" + name + "=" + value})
		}
	}
	return cases
}

// wantSameAsInject gives each case to a driver's chart whose sidecars have the flags ofVendor, and compares the result
// with that of inject for the same sidecars. One run of Helm renders all cases.
func wantSameAsInject(t *testing.T, ofVendor sidecarFlags, cases []sidecarFlags) {
	t.Helper()
	lines := runInject(t, "include", ofVendor)
	lines, _, _ = strings.Cut(lines, `{{- include "ha-sidecar.objects"`)

	chart := chartWithSwitch(t, "")
	for i, ofUser := range cases {
		extraArgs := `"extraArgs" (dict`
		for controller, args := range ofUser {
			extraArgs += fmt.Sprintf(` %q (splitList " " %q)`, controller, args)
		}
		text := fmt.Sprintf("kind: Deployment\nmetadata: {name: case-%d}\nspec:\n template:\n  spec:\n   containers:\n%s", i,
			strings.Replace(lines, `"args"`, extraArgs+`) "args"`, 1))
		must(t, os.WriteFile(filepath.Join(chart, "templates", fmt.Sprintf("case-%d.yaml", i)), []byte(text), 0o600))
	}
	rendered, err := template(t, chart, switchedOn...)
	if err != nil {
		t.Fatalf("%v: %s", err, rendered)
	}

	included := workloadsIn(t, rendered)
	for i, ofUser := range cases {
		injected := workloadsIn(t, runInject(t, "manifests", ofVendor, ofUser))["Deployment/controller"]
		want := container(t, injected.Spec.Template.Spec, "ha-sidecar").Args
		got := container(t, included[fmt.Sprintf("Deployment/case-%d", i)].Spec.Template.Spec, "ha-sidecar").Args
		if diff := gocmp.Diff(settingsOf(t, want), settingsOf(t, got)); diff != "" {
			t.Errorf("%v after %v (-inject +chart):\n%s", ofUser, ofVendor, diff)
		}
	}
}

func TestChartTranslatesEachUpstreamFlagAsInjectDoes(t *testing.T) {
	t.Parallel()
	wantSameAsInject(t, nil, eachUpstreamFlag(t))
}

func TestChartCombinesFlagsAsInjectDoes(t *testing.T) {
	t.Parallel()
	const off, on = "--feature-gates=VolumeAttributesClass=false", "--feature-gates=VolumeAttributesClass=true"
	cases := []sidecarFlags{
		{"resizer": "--modify-timeout=5m"},
		{"resizer": "--modify-timeout=5s"},
		{"resizer": "-modify_timeout 5m"},
		{"resizer": "--resize-timeout=5m --timeout=20s"},
		{"resizer": "--timeout=5m --resize-timeout=20s"},
		{"resizer": "--resize-timeout=2s --modify-timeout=3s"},
		{"attacher": "--retry_interval_max=1m"},
		{"provisioner": "--resync=1h --automaxprocs --log_dir=/tmp --kubeconfig="},
		{"provisioner": off},
		{"provisioner": on},
		{"provisioner": on + " " + off},
		{"resizer": off},
		{"attacher": off},
		{"provisioner": off, "resizer": on},
		{"resizer": "--feature-gates=RecoverVolumeExpansionFailure=true,"},
		{"snapshotter": "--enable-volume-group-snapshots"},
	}
	for _, ofVendor := range []sidecarFlags{
		nil,
		{"provisioner": off, "resizer": "--timeout=1m " + off, "snapshotter": "--feature-gates=CSIVolumeGroupSnapshot=false"},
		{"provisioner": off},
	} {
		wantSameAsInject(t, ofVendor, cases)
	}
}

func TestUsersFlagForHASidecarIsNotOverriddenByTheParents(t *testing.T) {
	t.Parallel()
	const args = ` "args" (list "--controllers=*,resizer" "--resizer-timeout=10s" "--attacher-retry-interval-max=1m" "--monitor-interval=1m")`
	got := includedContainer(t, includeWith(parentSettings+args), "haSidecar.sidecar.extraArgs={--modify-timeout=5m,--retry_interval_max=9m,--health-interval=9s}").Args

	for _, overriding := range []string{"--resizer-timeout=10s", "--attacher-retry-interval-max=1m", "--monitor-interval=1m"} {
		if slices.Contains(got, overriding) {
			t.Errorf("%s is in %q", overriding, got)
		}
	}
}

func TestFlagThatWouldCrashTheSidecarIsRefusedByName(t *testing.T) {
	t.Parallel()
	for arg, want := range map[string]string{
		"--vendor-flag=1":     "--vendor-flag, which ha-sidecar's attacher does not know",
		"--kubeconfig=/guest": "the attacher has --kubeconfig",
		"--timeout 5m":        "write one --flag=value in each entry",
	} {
		lines := includeWith(parentSettings + parentArgs + fmt.Sprintf(` "extraArgs" (dict "attacher" (list %q))`, arg))
		if out, err := template(t, chartWithSwitch(t, lines), switchedOn...); err == nil || !strings.Contains(out, want) {
			t.Errorf("want an error with %q, got %v: %.400s", want, err, out)
		}
	}
}
