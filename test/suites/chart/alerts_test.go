//go:build integration

package chart

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	alertsOn = "monitoring.prometheusRule.enabled=true"
	// alertJob is the job of the release that template renders.
	alertJob = "csi-example/csi-ha-sidecar"
)

type alertRule struct {
	Alert, Expr         string
	Labels, Annotations map[string]string
}

// alertsOf returns the spec of the rendered PrometheusRule, which is a rule file, and its alerts by name.
func alertsOf(t *testing.T, values ...string) (spec any, alerts map[string]alertRule) {
	t.Helper()
	var object unstructured.Unstructured
	read(t, render(t, path(t), append(values, alertsOn)...), "PrometheusRule", &object)
	var typed struct{ Groups []struct{ Rules []alertRule } }
	monitoringSpecOf(t, &object, &typed)
	alerts = map[string]alertRule{}
	for _, group := range typed.Groups {
		for _, rule := range group.Rules {
			alerts[rule.Alert] = rule
		}
	}
	return object.Object["spec"], alerts
}

// alertsOfAllInstallations returns every alert of the chart. No single release has them all.
func alertsOfAllInstallations(t *testing.T) map[string]alertRule {
	t.Helper()
	_, all := alertsOf(t, perNode()...)
	_, central := alertsOf(t, with("nodeMonitor.enabled=true")...)
	maps.Copy(all, central)
	source, err := os.ReadFile(filepath.Join(path(t), "files", "alerts.yaml"))
	must(t, err)
	if want := strings.Count(string(source), "- alert: "); len(all) != want {
		t.Fatalf("of %d alerts, only these are rendered: %v", want, slices.Sorted(maps.Keys(all)))
	}
	return all
}

// checkCanBeLeftOut fails a test that make test would run on a machine without promtool.
func checkCanBeLeftOut(t *testing.T) {
	t.Helper()
	script, err := os.ReadFile("../../../hack/left-out.sh")
	must(t, err)

	test, _, _ := strings.Cut(t.Name(), "/")
	if !strings.Contains(string(script), test) {
		t.Errorf("%s needs promtool: name it in hack/left-out.sh", test)
	}
}

// promtool writes the files as JSON, which is YAML too, and runs each command beside them.
func promtool(t *testing.T, files map[string]any, commands ...string) {
	t.Helper()
	checkCanBeLeftOut(t)

	program, err := rig.Program("promtool")
	must(t, err)
	dir := t.TempDir()
	for name, content := range files {
		text, err := json.Marshal(content)
		must(t, err)
		must(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	for _, command := range commands {
		cmd := exec.CommandContext(t.Context(), program, strings.Fields(command)...)
		cmd.Dir = dir
		cmd.Env = withRareGC()
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", command, err, out)
		}
	}
}

// scenarioGroup is an entry of testdata/alerts.yaml.
type scenarioGroup struct {
	Name      string
	Cluster   bool
	Values    []string
	Series    map[string]string
	Scenarios []scenario
}

type scenario struct {
	Name   string
	Series map[string]string
	Firing map[string][]string
}

func scenarioGroups(t *testing.T) (groups []scenarioGroup) {
	t.Helper()
	content, err := os.ReadFile(filepath.Join("testdata", "alerts.yaml"))
	must(t, err)
	// Through JSON, an unquoted 0x10 is an error instead of the series "16".
	content, err = yaml.ToJSON(content)
	must(t, err)
	decoder := json.NewDecoder(bytes.NewReader(content))
	decoder.DisallowUnknownFields()
	must(t, decoder.Decode(&groups))
	return groups
}

// forPromtool returns the scenario as a test of promtool. It compares all firing alerts, so that it also shows
// which do not fire.
func (s scenario) forPromtool(common map[string]string) map[string]any {
	series := map[string]string{}
	maps.Copy(series, common)
	maps.Copy(series, s.Series)
	var input, checks []any
	for name, values := range series {
		if !strings.Contains(name, "job=") {
			name = strings.Replace(name, "{", `{job="`+alertJob+`", `, 1)
		}
		input = append(input, map[string]string{"series": name, "values": values})
	}
	for at, alerts := range s.Firing {
		var samples []any
		for _, alert := range alerts {
			name, labels, _ := strings.Cut(strings.TrimSuffix(alert, "}"), "{")
			samples = append(samples, map[string]any{"labels": `{alertname="` + name + `", ` + labels + "}", "value": 1})
		}
		checks = append(checks, map[string]any{
			"expr":      `sum without (alertstate, severity, namespace, job, driver) (ALERTS{alertstate="firing"})`,
			"eval_time": at, "exp_samples": samples,
		})
	}
	return map[string]any{"name": s.Name, "interval": "1m", "input_series": input, "promql_expr_test": checks}
}

func TestAlertsFireInTheirScenariosAlone(t *testing.T) {
	t.Parallel()
	for _, group := range scenarioGroups(t) {
		t.Run(group.Name, func(t *testing.T) {
			t.Parallel()
			values := with(group.Values...)
			if group.Cluster {
				values = cluster(group.Values...)
			}
			rules, _ := alertsOf(t, values...)
			var tests []any
			for _, s := range group.Scenarios {
				tests = append(tests, s.forPromtool(group.Series))
			}
			promtool(t, map[string]any{"rules.yaml": rules, "tests.yaml": map[string]any{"rule_files": []string{"rules.yaml"}, "tests": tests}},
				"check rules rules.yaml", "test rules tests.yaml")
		})
	}
}

// withLabel adds a label, written as NAME="VALUE", to a series or an alert.
func withLabel(name, label string) string {
	if !strings.Contains(name, "{") {
		return name + "{" + label + "}"
	}
	return strings.Replace(name, "{", "{"+label+", ", 1)
}

// inThreeClusters returns a scenario in which clusters a and b both have s, while c has only the common series.
func (s scenario) inThreeClusters(label string, common map[string]string) scenario {
	all := scenario{Name: s.Name, Series: map[string]string{}, Firing: map[string][]string{}}
	for _, cluster := range []string{"a", "b", "c"} {
		inCluster := label + `="` + cluster + `"`
		all.Series[withLabel(`up{pod="a", node="n1"}`, inCluster)] = "1x150"
		for name, values := range common {
			all.Series[withLabel(name, inCluster)] = values
		}
		if cluster == "c" {
			continue
		}

		for name, values := range s.Series {
			all.Series[withLabel(name, inCluster)] = values
		}
		for at, alerts := range s.Firing {
			firing := all.Firing[at]
			for _, alert := range alerts {
				firing = append(firing, withLabel(alert, inCluster))
			}
			all.Firing[at] = firing
		}
	}
	return all
}

func TestAlertsKeepTheClustersOfOnePrometheusApart(t *testing.T) {
	t.Parallel()
	for _, group := range scenarioGroups(t) {
		// Without common series, a group has no healthy cluster.
		if len(group.Series) == 0 {
			continue
		}

		t.Run(group.Name, func(t *testing.T) {
			t.Parallel()
			label, values := "cluster", with(group.Values...)
			if group.Cluster {
				label, values = "site", cluster(append(group.Values, "monitoring.prometheusRule.clusterLabel=site")...)
			}
			rules, _ := alertsOf(t, values...)

			var tests []any
			for _, s := range group.Scenarios {
				tests = append(tests, s.inThreeClusters(label, group.Series).forPromtool(nil))
			}
			promtool(t, map[string]any{"rules.yaml": rules, "tests.yaml": map[string]any{"rule_files": []string{"rules.yaml"}, "tests": tests}}, "test rules tests.yaml")
		})
	}
}

func TestOnlyWhatNeedsAPersonIsCritical(t *testing.T) {
	t.Parallel()
	alerts := alertsOfAllInstallations(t)
	maps.DeleteFunc(alerts, func(_ string, alert alertRule) bool { return alert.Labels["severity"] != "critical" })
	want := []string{"HASidecarDriverDisconnected", "HASidecarNoLeader", "HASidecarPodDown", "HASidecarPowerFencingStopped"}
	if got := slices.Sorted(maps.Keys(alerts)); !slices.Equal(got, want) {
		t.Errorf("the critical alerts are %v, want %v", got, want)
	}
}

func TestPageNamesTheNamespaceAndItsCommand(t *testing.T) {
	t.Parallel()
	const name = "HASidecarPodDown"
	rules, alerts := alertsOf(t, cluster()...)

	var tests []any
	for _, tc := range []struct {
		series, labels map[string]string
		summary, flag  string
	}{
		{
			series:  map[string]string{`ha_sidecar_paging_pods{pod_namespace="shop", reason="NoFence"}`: "2x6"},
			labels:  map[string]string{"pod_namespace": "shop", "reason": "NoFence"},
			summary: "A pod is down in namespace shop, for the reason NoFence.", flag: "-n shop",
		},
		{
			series:  map[string]string{`ha_sidecar_paging_pods{pod_namespace="_other", reason="NoFence"}`: "2x6"},
			labels:  map[string]string{"pod_namespace": "_other", "reason": "NoFence"},
			summary: "A pod is down in a further namespace, for the reason NoFence.", flag: "-A",
		},
		{
			series:  map[string]string{`ha_sidecar_workload_down{pod_namespace="shop", workload="1"}`: "2x6", `ha_sidecar_reports_outages{pod="a"}`: "1x6"},
			labels:  map[string]string{"pod_namespace": "shop"},
			summary: "A pod is down in namespace shop.", flag: "-n shop",
		},
	} {
		maps.Copy(tc.labels, alerts[name].Labels)
		page := map[string]any{"exp_labels": tc.labels, "exp_annotations": map[string]string{
			"summary": tc.summary,
			"description": "Pods that are down: 2. Either ha-sidecar will not move them as things stand, or they have been down for at least 5 minutes. " +
				"To see each with its cause and what to do, run: kubectl ha-sidecar status " + tc.flag,
			"runbook_url": alerts[name].Annotations["runbook_url"],
		}}

		test := scenario{Name: tc.summary}.forPromtool(tc.series)
		test["alert_rule_test"] = []any{map[string]any{"eval_time": "5m", "alertname": name, "exp_alerts": []any{page}}}
		tests = append(tests, test)
	}
	promtool(t, map[string]any{"rules.yaml": rules, "tests.yaml": map[string]any{"rule_files": []string{"rules.yaml"}, "tests": tests}}, "test rules tests.yaml")
}

func TestAlertForAMoveNamesTheNamespaceAndTheTime(t *testing.T) {
	t.Parallel()
	const name = "HASidecarPodMoved"
	rules, alerts := alertsOf(t, cluster()...)

	var tests []any
	for namespace, want := range map[string]struct{ place, flag string }{"shop": {"namespace shop", "-n shop"}, "_other": {"a further namespace", "-A"}} {
		labels := maps.Clone(alerts[name].Labels)
		labels["pod_namespace"] = namespace
		alert := map[string]any{"exp_labels": labels, "exp_annotations": map[string]string{
			"summary":     "A pod was moved in " + want.place + ".",
			"description": "The last move there ended at 1970-01-01 00:00:50 +0000 UTC. To see the pod and what failed, run: kubectl ha-sidecar history " + want.flag,
			"runbook_url": alerts[name].Annotations["runbook_url"],
		}}

		test := scenario{Name: namespace}.forPromtool(map[string]string{`ha_sidecar_last_move_timestamp_seconds{pod_namespace="` + namespace + `"}`: "_ 50x3"})
		test["alert_rule_test"] = []any{map[string]any{"eval_time": "2m", "alertname": name, "exp_alerts": []any{alert}}}
		tests = append(tests, test)
	}
	promtool(t, map[string]any{"rules.yaml": rules, "tests.yaml": map[string]any{"rule_files": []string{"rules.yaml"}, "tests": tests}}, "test rules tests.yaml")
}

var alertTextLabel = regexp.MustCompile(`\$labels\.(\w+)`)

func TestEachAlertFiresWithTheLabelsThatItsTextUses(t *testing.T) {
	t.Parallel()
	fired := map[string]string{}
	for _, group := range scenarioGroups(t) {
		for _, s := range group.Scenarios {
			for _, alert := range slices.Concat(slices.Collect(maps.Values(s.Firing))...) {
				name, labels, _ := strings.Cut(alert, "{")
				fired[name] += labels
			}
		}
	}
	for name, alert := range alertsOfAllInstallations(t) {
		labels, ok := fired[name]
		if !ok {
			t.Errorf("%s fires in no scenario", name)
		}
		for _, used := range alertTextLabel.FindAllStringSubmatch(alert.Annotations["summary"]+alert.Annotations["description"], -1) {
			if !strings.Contains(labels, used[1]+"=") {
				t.Errorf("the text of %s uses the label %s, which the alert lacks", name, used[1])
			}
		}
	}
}

var alertSection = regexp.MustCompile(`(?m)^### (HASidecar\w+)\n\n(\w+)`)

func TestEachAlertLinksToItsSection(t *testing.T) {
	t.Parallel()
	root, err := rig.Root()
	must(t, err)
	page, err := os.ReadFile(filepath.Join(root, "docs", "troubleshooting.md"))
	must(t, err)
	// A section begins with the severity.
	severities := map[string]string{}
	for _, section := range alertSection.FindAllStringSubmatch(string(page), -1) {
		severities[section[1]] = strings.ToLower(section[2])
	}
	alerts := alertsOfAllInstallations(t)
	if odd := sets.KeySet(severities).SymmetricDifference(sets.KeySet(alerts)); odd.Len() > 0 {
		t.Errorf("these lack either a section or an alert: %v", sets.List(odd))
	}
	for name, alert := range alerts {
		want := map[string]string{"severity": severities[name], "namespace": "csi-example", "job": alertJob, "driver": "csi.example.com"}
		if !maps.Equal(alert.Labels, want) {
			t.Errorf("%s has the labels %v, want %v", name, alert.Labels, want)
		}
		text := alert.Annotations
		if text["summary"] == "" || text["description"] == "" || !strings.HasSuffix(text["runbook_url"], "/docs/troubleshooting.md#"+strings.ToLower(name)) {
			t.Errorf("%s has the annotations %v", name, text)
		}
	}
}

func TestAlertsCanBeDisabledAndLinkedElsewhere(t *testing.T) {
	t.Parallel()
	_, all := alertsOf(t, cluster()...)
	_, rest := alertsOf(t, cluster(`monitoring.prometheusRule.disabled=["HASidecarNodeHeld"]`, "monitoring.prometheusRule.runbookURL=https://wiki.example.com/storage")...)
	if gone := sets.List(sets.KeySet(all).Difference(sets.KeySet(rest))); !slices.Equal(gone, []string{"HASidecarNodeHeld"}) {
		t.Errorf("these are disabled: %v", gone)
	}
	if got := rest["HASidecarNoLeader"].Annotations["runbook_url"]; got != "https://wiki.example.com/storage#hasidecarnoleader" {
		t.Errorf("the link is %s", got)
	}
}
