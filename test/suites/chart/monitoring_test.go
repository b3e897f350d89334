//go:build integration

package chart

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/yaml"
)

const (
	monitoringPodsOn = "monitoring.podMonitor.enabled=true"
	dashboardOn      = "monitoring.dashboard.enabled=true"
)

// monitoringSpecOf decodes the spec of an object into a type without JSON tags.
func monitoringSpecOf(t *testing.T, obj *unstructured.Unstructured, into any) {
	t.Helper()
	text, err := json.Marshal(obj.Object["spec"])
	must(t, err)
	must(t, json.Unmarshal(text, into))
}

// monitoringJob is the spec of a PodMonitor.
type monitoringJob struct {
	Selector            metav1.LabelSelector
	PodMetricsEndpoints []struct {
		Port, Interval string
		Relabelings    []struct{ TargetLabel, Regex, Replacement string }
	}
}

// monitoringJobs returns the PodMonitors by the job that the Prometheus Operator makes of each.
func monitoringJobs(t *testing.T, objects []*unstructured.Unstructured) map[string]monitoringJob {
	t.Helper()
	jobs := map[string]monitoringJob{}
	for _, obj := range objects {
		if obj.GetKind() == "PodMonitor" {
			var monitor monitoringJob
			monitoringSpecOf(t, obj, &monitor)
			jobs[obj.GetNamespace()+"/"+obj.GetName()] = monitor
		}
	}
	return jobs
}

// scraped returns the containers of the workloads that the PodMonitor selects by labels and port.
func (m monitoringJob) scraped(t *testing.T, objects []*unstructured.Unstructured) (containers []string) {
	t.Helper()
	for _, obj := range objects {
		if obj.GetKind() != "Deployment" && obj.GetKind() != "DaemonSet" {
			continue
		}
		var workload struct{ Template v1.PodTemplateSpec }
		monitoringSpecOf(t, obj, &workload)
		pod := workload.Template
		for _, c := range pod.Spec.Containers {
			hasPort := slices.ContainsFunc(c.Ports, func(p v1.ContainerPort) bool { return p.Name == m.PodMetricsEndpoints[0].Port })
			if hasPort && labels.SelectorFromSet(m.Selector.MatchLabels).Matches(labels.Set(pod.Labels)) {
				containers = append(containers, c.Name)
			}
		}
	}
	return containers
}

func TestPodMonitorsScrapeTheirOwnReleaseAsTheJobsOfTheQueries(t *testing.T) {
	t.Parallel()
	both := map[string]string{alertJob: "ha-sidecar", alertJob + "-node-monitor": "ha-sidecar-node-monitor"}
	for _, tc := range []struct {
		values []string
		want   map[string]string
	}{
		{cluster(), both},
		{with("nodeMonitor.enabled=true"), both},
		{perNode(), map[string]string{alertJob: "ha-sidecar"}},
	} {
		objects := render(t, path(t), append(tc.values, monitoringPodsOn)...)
		other, err := helm(t, "template", "other", path(t), "--namespace=csi-example", "--set", strings.Join(tc.values, ","))
		must(t, err)
		got := map[string]string{}
		for job, monitor := range monitoringJobs(t, objects) {
			got[job] = strings.Join(monitor.scraped(t, slices.Concat(objects, parse(t, other))), " ")
		}
		if !maps.Equal(got, tc.want) {
			t.Errorf("with %v, the jobs scrape %v, want %v", tc.values, got, tc.want)
		}
	}
}

func TestPodMonitorsReachUndeclaredPortsOfAnotherChartsPods(t *testing.T) {
	t.Parallel()
	jobs := monitoringJobs(t, render(t, path(t), with(monitoringPodsOn, "monitoring.podMonitor.interval=15s",
		"deployment.create=false", "sidecar.httpPort=3303", "monitoring.podMonitor.selector.app=controller",
		"nodeMonitor.enabled=true", "nodeMonitor.createDaemonSet=false", "nodeMonitor.serviceAccountName=node", "monitoring.podMonitor.nodeMonitorSelector.app=node")...))
	for _, tc := range []struct{ job, app, ip, want string }{
		{alertJob, "controller", "192.0.2.1", "192.0.2.1:3303"},
		{alertJob, "controller", "2001:db8::1", "[2001:db8::1]:3303"},
		{alertJob + "-node-monitor", "node", "192.0.2.1", "192.0.2.1:8081"},
	} {
		monitor, address := jobs[tc.job], ""
		if !maps.Equal(monitor.Selector.MatchLabels, map[string]string{"app": tc.app}) {
			t.Fatalf("%s selects %v", tc.job, monitor.Selector)
		}
		endpoint := monitor.PodMetricsEndpoints[0]
		for _, step := range endpoint.Relabelings {
			if pattern := regexp.MustCompile("^(?:" + step.Regex + ")$"); step.TargetLabel == "__address__" && pattern.MatchString(tc.ip) {
				address = pattern.ReplaceAllString(tc.ip, step.Replacement)
			}
		}
		if address != tc.want || endpoint.Port != "" || endpoint.Interval != "15s" {
			t.Errorf("%s scrapes %q, want %s: %+v", tc.job, address, tc.want, endpoint)
		}
	}
}

func TestMonitoringThatCannotWorkIsRefused(t *testing.T) {
	t.Parallel()
	for want, values := range map[string][]string{
		"monitoring.podMonitor.selector is required":            with(monitoringPodsOn, "deployment.create=false"),
		"monitoring.podMonitor.nodeMonitorSelector is required": with(monitoringPodsOn, "nodeMonitor.enabled=true", "nodeMonitor.createDaemonSet=false", "nodeMonitor.serviceAccountName=node"),
		`"NoLeader", which is no alert`:                         with(alertsOn, `monitoring.prometheusRule.disabled=["NoLeader"]`),
	} {
		if out, err := template(t, path(t), values...); err == nil || !strings.Contains(out, want) {
			t.Errorf("with %v, want an error with %q: %.300s", values, want, out)
		}
	}
}

func TestMonitoringObjectsGetTheirLabels(t *testing.T) {
	t.Parallel()
	objects := render(t, path(t), with(monitoringPodsOn, alertsOn, dashboardOn, "nodeMonitor.enabled=false",
		"monitoring.podMonitor.labels.for=PodMonitor", "monitoring.prometheusRule.labels.for=PrometheusRule", "monitoring.dashboard.labels.for=ConfigMap")...)
	for _, kind := range []string{"PodMonitor", "PrometheusRule", "ConfigMap"} {
		var obj metav1.PartialObjectMetadata
		read(t, objects, kind, &obj)
		if obj.Labels["for"] != kind || obj.Labels["app.kubernetes.io/instance"] != "csi" || (obj.Labels["grafana_dashboard"] == "1") != (kind == "ConfigMap") {
			t.Errorf("the %s has the labels %v", kind, obj.Labels)
		}
	}
}

// Helm removes the defaults of a section that is left blank.
func TestMonitoringHasItsDefaultsIfItsSectionIsBlank(t *testing.T) {
	t.Parallel()
	old := t.TempDir()
	must(t, os.CopyFS(old, os.DirFS(path(t))))
	file := filepath.Join(old, "values.yaml")
	content, err := os.ReadFile(file)
	must(t, err)
	var values map[string]any
	must(t, yaml.Unmarshal(content, &values))
	delete(values, "monitoring")
	content, err = json.Marshal(values)
	must(t, err)
	must(t, os.WriteFile(file, content, 0o600))
	for _, values := range [][]string{cluster(), cluster(monitoringPodsOn, alertsOn, dashboardOn)} {
		want, err := template(t, path(t), values...)
		must(t, err)
		if got, _ := template(t, old, values...); got != want {
			t.Errorf("with %v, the old values render:\n%.2000s", values, got)
		}
	}
}

type dashboardQuery struct{ Expr, LegendFormat string }

type dashboardModel struct {
	UID, Title  string
	Panels      []dashboardPanel
	Annotations struct{ List []dashboardMark }
	Templating  struct {
		List []struct {
			Name    string
			Current struct{ Value string }
		}
	}
}

// dashboardIn returns the dashboard of a release in the namespace, with its ConfigMap and the name of its file.
func dashboardIn(t *testing.T, namespace string) (model dashboardModel, configMap v1.ConfigMap, file string) {
	t.Helper()
	out, err := templateIn(t, namespace, path(t), with(dashboardOn, "monitoring.dashboard.namespace=grafana")...)
	must(t, err)
	read(t, parse(t, out), "ConfigMap", &configMap)
	file = strings.Join(slices.Collect(maps.Keys(configMap.Data)), " ")
	must(t, json.Unmarshal([]byte(configMap.Data[file]), &model))
	return model, configMap, file
}

func dashboardQueries(t *testing.T) (queries []dashboardQuery) {
	t.Helper()
	for _, panel := range allPanels(t) {
		queries = append(queries, panel.Targets...)
	}
	for _, mark := range dashboardOf(t, cluster()...).Annotations.List {
		queries = append(queries, dashboardQuery{Expr: mark.Expr, LegendFormat: mark.TextFormat})
	}
	if len(queries) < 30 {
		t.Fatalf("only these queries were found: %v", queries)
	}
	return queries
}

// Grafana's sidecar puts all files into one folder, and Grafana wants each uid and title once.
func TestDashboardsOfTwoReleasesDoNotCollide(t *testing.T) {
	t.Parallel()
	a, mapA, fileA := dashboardIn(t, "csi-example")
	b, mapB, fileB := dashboardIn(t, "other")
	if a.UID == b.UID || a.Title == b.Title || fileA == fileB || mapA.Name == mapB.Name {
		t.Errorf("both have %s, %s, %s or %s", a.UID, a.Title, fileA, mapA.Name)
	}
	if job := a.Templating.List[1]; mapA.Namespace != "grafana" || job.Name != "job" || job.Current.Value != alertJob {
		t.Errorf("the dashboard is in namespace %s, and shows %+v", mapA.Namespace, job)
	}
}
