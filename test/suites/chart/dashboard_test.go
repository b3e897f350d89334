//go:build integration

package chart

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

type dashboardPanel struct {
	Title, Type string
	GridPos     struct{ X, Y, W int }
	Targets     []dashboardQuery
}

// dashboardMark is a query whose results Grafana marks on all graphs.
type dashboardMark struct{ Name, Expr, TextFormat string }

// asGrafana fills in the variables of a query, for a graph with one point in 5 minutes.
var asGrafana = strings.NewReplacer("$job", alertJob, "$__interval", "5m", "$__rate_interval", "6m")

// allPanels returns the panels of the dashboard's file. No single release has them all.
func allPanels(t *testing.T) []dashboardPanel {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path(t), "files", "dashboard.json"))
	must(t, err)
	var model dashboardModel
	must(t, json.Unmarshal(content, &model))
	return model.Panels
}

// panelsOf returns the panels of a release.
func panelsOf(t *testing.T, values ...string) []dashboardPanel {
	t.Helper()
	return dashboardOf(t, values...).Panels
}

func dashboardOf(t *testing.T, values ...string) dashboardModel {
	t.Helper()
	var configMap v1.ConfigMap
	read(t, render(t, path(t), append(values, dashboardOn)...), "ConfigMap", &configMap)
	var model dashboardModel
	for _, content := range configMap.Data {
		must(t, json.Unmarshal([]byte(content), &model))
	}
	return model
}

// packagesOf returns the packages that create the metrics of a panel.
func (d declared) packagesOf(panel dashboardPanel) sets.Set[string] {
	packages := sets.New[string]()
	for _, query := range panel.Targets {
		for _, name := range queryName.FindAllString(query.Expr, -1) {
			packages.Insert(d.packages[queryHistogram.ReplaceAllString(name, "")])
		}
	}
	return packages
}

func TestDashboardHasExactlyThePanelsThatTheReleaseCanFill(t *testing.T) {
	t.Parallel()
	const (
		deciding     = " health failover survey"
		moving       = deciding + " hacontroller"
		provisioning = " csiclient provisioner csiprovisioner capacity"
	)
	d := declaredMetrics(t)
	for name, tc := range map[string]struct {
		values []string
		// packages are those that run in the release.
		packages string
	}{
		"cluster":                       {cluster(), "nodemonitor" + moving},
		"cluster with a power fence":    {cluster(powerSecret), "nodemonitor powerfence" + moving},
		"cluster without node monitors": {cluster("nodeMonitor.enabled=false"), moving},
		"sidecar":                       {with(), "attach nodemonitor" + moving + provisioning},
		"sidecar with node monitors":    {with("nodeMonitor.enabled=true"), "attach nodemonitor" + moving + provisioning},
		"sidecar with failover off":     {with("failover.mode=off"), "attach health" + provisioning},
		"sidecar with an unquoted off":  {with("failover.mode=false"), "attach health" + provisioning},
		"sidecar that only watches":     {with(`sidecar.controllers=["health","failover"]`), "csiclient" + deciding},
		"one provisioner per node":      {perNode(), provisioning},
	} {
		t.Run(name, func(t *testing.T) {
			panels, running := panelsOf(t, tc.values...), sets.New(strings.Fields(tc.packages)...).Insert("app")
			for _, panel := range allPanels(t) {
				shown := slices.ContainsFunc(panels, func(p dashboardPanel) bool { return p.Title == panel.Title })
				if needs := d.packagesOf(panel); panel.Type != "row" && shown != running.IsSuperset(needs) {
					t.Errorf("panel %q needs %v, and is shown: %t", panel.Title, sets.List(needs), shown)
				}
			}
			checkLayout(t, panels)
		})
	}
}

// checkLayout reports gaps in a line, and headings without panels.
func checkLayout(t *testing.T, panels []dashboardPanel) {
	t.Helper()
	const columns = 24
	filled := map[int]int{}
	for i, panel := range panels {
		if panel.GridPos.X != filled[panel.GridPos.Y] {
			t.Errorf("panel %q is at %+v", panel.Title, panel.GridPos)
		}
		filled[panel.GridPos.Y] += panel.GridPos.W
		endsRow := i == len(panels)-1 || panels[i+1].Type == "row"
		if panel.Type == "row" && endsRow {
			t.Errorf("row %q has no panels", panel.Title)
		}
	}
	for y, width := range filled {
		if width != columns {
			t.Errorf("the line at %d is %d columns wide", y, width)
		}
	}
}

func TestDashboardShowsWhatIsDownAndUnprotected(t *testing.T) {
	t.Parallel()
	// The five minutes are: all is well, observe mode, an outage, the same while two leaders overlap, and no leader.
	test := scenario{}.forPromtool(map[string]string{
		`ha_sidecar_acting{pod="a"}`:                                              "1 1 1 1 0",
		`ha_sidecar_failover_breaker_open{pod="a"}`:                               "0 0 1 1 0",
		`ha_sidecar_failover_breaker_half_open{pod="a"}`:                          "0 0 0 1 0",
		`ha_sidecar_stateful_pods{pod="a"}`:                                       "9 9 9 9 stale",
		`ha_sidecar_protected_pods{pod="a", failure="DeadNode"}`:                  "9 0 5 5 stale",
		`ha_sidecar_protected_pods{pod="a", failure="LostPath"}`:                  "9 0 8 8 stale",
		`ha_sidecar_pods_down{pod="a", blocked="false", reason="Fencing"}`:        "_ _ 1 1 stale",
		`ha_sidecar_pods_down{pod="a", blocked="true", reason="NoFence"}`:         "_ _ 2 2 stale",
		`ha_sidecar_pods_down{pod="b", blocked="true", reason="NoFence"}`:         "_ _ _ 2 stale",
		`ha_sidecar_paging_pods{pod="a", pod_namespace="shop", reason="NoFence"}`: "_ _ 2 2 stale",
		`ha_sidecar_setup_problems{pod="a", code="NotEnforcing"}`:                 "_ 1 stale",
		`ha_sidecar_volumes{pod="a", state="Unknown"}`:                            "9 9 2 2 stale",
		`ha_sidecar_volumes{pod="a", state="Healthy"}`:                            "0 0 4 4 stale",
		`ha_sidecar_volumes{pod="a", state="Inaccessible"}`:                       "0 0 3 3 stale",
	})
	panels := panelsOf(t, cluster()...)
	var checks []any
	for title, want := range map[string]struct {
		onTop  bool
		values []int
	}{
		"Pods down":              {true, []int{0, 0, 3, 3}},
		"Pods that need you":     {true, []int{0, 0, 2, 2}},
		"Unprotected: dead node": {true, []int{0, 9, 4, 4}},
		"Unprotected: lost path": {true, []int{0, 9, 1, 1}},
		"Circuit breaker":        {false, []int{0, 0, 2, 1}},
		"Problems":               {false, []int{0, 1, 0, 0}},
		"Volumes":                {false, []int{9, 9, 6, 6}},
	} {
		i := slices.IndexFunc(panels, func(p dashboardPanel) bool { return p.Title == title })
		if i < 0 || (panels[i].GridPos.Y == 0) != want.onTop {
			t.Fatalf("panel %q is missing or in the wrong row", title)
		}
		for minute, at := range []string{"0m", "1m", "2m", "3m", "4m"} {
			var samples []any
			if minute < len(want.values) {
				samples = []any{map[string]any{"labels": "{}", "value": want.values[minute]}}
			}
			checks = append(checks, map[string]any{"expr": strings.ReplaceAll(panels[i].Targets[0].Expr, "$job", alertJob), "eval_time": at, "exp_samples": samples})
		}
	}
	test["promql_expr_test"] = checks
	promtool(t, map[string]any{"tests.yaml": map[string]any{"tests": []any{test}}}, "test rules tests.yaml")
}

func TestDashboardShowsAShortOutageAndItsMoveAfterwards(t *testing.T) {
	t.Parallel()
	// The graph has points at 0, 5 and 10 minutes. Only one scrape between them has the outage, and then the leader changes.
	test := scenario{}.forPromtool(map[string]string{
		`ha_sidecar_stateful_pods{pod="a"}`:                                     "9x3 stale",
		`ha_sidecar_stateful_pods{pod="b"}`:                                     "_x4 9x6",
		`ha_sidecar_failover_failing_nodes{pod="a"}`:                            "0x10",
		`ha_sidecar_nodes_down{pod="a"}`:                                        "0 0 1 0 stale",
		`ha_sidecar_nodes_down{pod="b"}`:                                        "_x4 0x6",
		`ha_sidecar_pods_down{pod="a", blocked="false", reason="Fencing"}`:      "_ _ 1 stale",
		`ha_sidecar_workload_down{pod="a", pod_namespace="shop", workload="1"}`: "_ _ 1 stale",
		`ha_sidecar_moved_volumes_last_hour{pod="a"}`:                           "0 0 0 1 stale",
		`ha_sidecar_moved_volumes_last_hour{pod="b"}`:                           "_x4 1x6",
		`ha_sidecar_last_move_timestamp_seconds{pod="b", pod_namespace="shop"}`: "_x4 150x6",
	})

	dashboard := dashboardOf(t, cluster()...)
	queries := map[string]string{}
	for _, panel := range dashboard.Panels {
		for _, query := range panel.Targets {
			queries[panel.Title+": "+query.LegendFormat] = query.Expr
		}
	}
	for _, mark := range dashboard.Annotations.List {
		queries["marks: "+mark.Name] = mark.Expr
	}

	var checks []any
	for name, want := range map[string]struct {
		labels string
		// values is nil for a time without a sample.
		values map[string]any
	}{
		"Nodes: down":                   {"{}", map[string]any{"0m": 0, "2m": 1, "5m": 0}},
		"Outages over time: nodes down": {"{}", map[string]any{"0m": 0, "5m": 1, "10m": 0}},
		"Outages over time: pods down":  {"{}", map[string]any{"0m": 0, "5m": 1, "10m": 0}},
		"marks: Outages":                {"{}", map[string]any{"0m": nil, "5m": 1, "10m": nil}},
		"marks: Moves":                  {`{pod_namespace="shop"}`, map[string]any{"0m": nil, "5m": 150_000}},

		"Moves over time: volumes moved in the hour before": {"{}", map[string]any{"0m": 0, "5m": 1, "10m": 1}},
	} {
		if queries[name] == "" {
			t.Fatalf("the dashboard lacks %q", name)
		}
		for at, value := range want.values {
			var samples []any
			if value != nil {
				samples = []any{map[string]any{"labels": want.labels, "value": value}}
			}
			checks = append(checks, map[string]any{"expr": asGrafana.Replace(queries[name]), "eval_time": at, "exp_samples": samples})
		}
	}
	test["promql_expr_test"] = checks
	promtool(t, map[string]any{"tests.yaml": map[string]any{"tests": []any{test}}}, "test rules tests.yaml")
}

func TestDashboardHasNoMarksWithoutFailover(t *testing.T) {
	t.Parallel()
	for _, values := range [][]string{with("failover.mode=off"), perNode()} {
		if marks := dashboardOf(t, values...).Annotations.List; len(marks) > 0 {
			t.Errorf("with %v, it has %v", values, marks)
		}
	}
}
